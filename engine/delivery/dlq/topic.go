package dlq

// ensureTopic creates the group's dead-letter topic unless it exists, and then sets q.targetPartition. If the loops are
// not paused, it only requests a pause.
func (x *Writer) ensureTopic(g *Group, q *deadLetterQueue) {
	if q.creatingTopic || !x.cfg.Loop.IsPausedElseRequest() {
		return
	}
	q.creatingTopic = true
	x.cfg.EnsureTopic(g.topic, 1, func(topic uint16, err error) {
		q.creatingTopic = false
		if err != nil {
			x.backOff(g, err.Error())
			return
		}
		q.targetPartition = x.cfg.Loop.Target(topic)
		if q.targetPartition == nil {
			x.backOff(g, "its topic was deleted")
			return
		}
		q.targetPartition.LastSeq.Store(uint64(q.targetPartition.Last))
	})
}

// HasProposedTo reports whether a dead letter for the topic is proposed and not committed. Its group may have been
// deleted since.
func (x *Writer) HasProposedTo(topic uint16) bool {
	for key := range x.proposedLetters {
		if key.deadLetterTopicID == topic {
			return true
		}
	}
	return false
}
