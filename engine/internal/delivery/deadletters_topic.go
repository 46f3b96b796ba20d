package delivery

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// ensureTopic creates the group's dead-letter topic unless it exists, and then sets q.targetPartition. If the loops are
// not paused, it only requests a pause.
func (x *deadLetterWriter) ensureTopic(g *groupDelivery, q *deadLetterQueue) {
	if q.creatingTopic || !x.pauseRequester.IsPausedElseRequest() {
		return
	}
	q.creatingTopic = true
	x.topics.EnsureTopic(g.deadLetterTopic, 1, func(topic uint16, err error) {
		q.creatingTopic = false
		if err != nil {
			x.backOff(g, err.Error())
			return
		}
		q.targetPartition = x.ensurePartition(topic, 0)
		if q.targetPartition == nil {
			x.backOff(g, "its topic was deleted")
			return
		}
		q.targetPartition.lastDeadLetterSeq.Store(uint64(q.targetPartition.Last))
	})
}

// DetachDeadLetterTopic makes the groups forget the dead-letter topic t so that t can be deleted. The groups recreate
// the topic when they need it.
//
// While a message is being moved to t, DetachDeadLetterTopic changes nothing and reports false. The ledger has recorded
// a sequence of t from which recovery would search for that message's dead letter, and this sequence would be wrong in
// a recreated topic.
func (s *Service) DetachDeadLetterTopic(t *metadata.Topic) bool {
	for _, d := range s.loops {
		for key := range d.deadLetterWriter.proposedLetters { // this includes the dead letters of deleted groups
			if key.deadLetterTopicID == t.ID {
				return false
			}
		}
	}
	for _, g := range s.groups {
		if g.deadLetterTopic == t.Name && g.hasActiveDeadLetters() {
			return false
		}
	}
	for _, g := range s.groups {
		for _, q := range g.deadLetterQueues {
			if q != nil && g.deadLetterTopic == t.Name {
				// Any dead letters that are left in possiblyWrittenLetters have been abandoned, so the search is
				// dropped too.
				q.targetPartition, q.possiblyWrittenLetters, q.nextSearchSeq = nil, nil, 0
			}
		}
	}
	return true
}

// hasActiveDeadLetters reports whether the group has begun, and not finished, moving a message to its dead-letter
// topic, or is searching that topic.
func (g *groupDelivery) hasActiveDeadLetters() bool {
	if slices.ContainsFunc(g.deadLetterQueues, func(q *deadLetterQueue) bool { return q != nil && q.searchReadInFlight }) {
		return true
	}
	for rd := range g.readers() {
		if rd.cur.Burying() {
			return true // until the DROP commits, recovery would search for the dead letter and write it again
		}
		for _, l := range rd.deadLetters {
			if l.state != deadLetterQueued || l.rd.cur.Parked(l.seq) {
				return true
			}
		}
	}
	return false
}
