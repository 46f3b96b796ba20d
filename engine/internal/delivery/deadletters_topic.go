package delivery

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// createTopic sets q.targetPartition, creating the group's dead-letter topic unless it exists.
func (x *deadLetterWriter) createTopic(g *groupDelivery, q *deadLetterQueue) {
	if q.creatingTopic || !x.pause.Exclusive() {
		return
	}
	q.creatingTopic = true
	x.topics.EnsureTopic(g.deadLetterTopic, 1, func(topic uint16, err error) {
		q.creatingTopic = false
		if err != nil {
			x.backOff(g, err.Error())
			return
		}
		q.targetPartition = x.partition(topic, 0)
		if q.targetPartition == nil {
			x.backOff(g, "its topic was deleted")
			return
		}
		q.targetPartition.deadLettersEnd.Store(uint64(q.targetPartition.Last))
	})
}

// DetachDeadLetterTopic detaches the groups from the dead-letter topic t so that it can be deleted; they recreate it
// when needed. It changes nothing and reports false while a message is being moved to t. The ledger holds a sequence of
// t for that message, from which recovery would search for its dead letter, and a recreated topic would not match it.
func (s *Service) DetachDeadLetterTopic(t *metadata.Topic) bool {
	for _, d := range s.loops {
		for key := range d.deadLetters.proposed { // including those of deleted groups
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
				q.targetPartition, q.possiblyWritten, q.nextSearchSeq = nil, nil, 0 // any recovered dead letters have been abandoned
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
