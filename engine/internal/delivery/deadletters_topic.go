package delivery

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

func isDeadLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// createTopic sets q.target, creating the group's dead-letter topic unless it exists.
func (x *deadLetterWriter) createTopic(g *groupDelivery, q *deadLetterQueue) {
	if q.creating || !x.pause.Exclusive() {
		return
	}
	q.creating = true
	x.topics.EnsureTopic(g.deadLetterTopic, 1, func(topic uint16, err error) {
		q.creating = false
		if err != nil {
			x.backOff(g, err.Error())
			return
		}
		q.target = x.partition(topic, 0)
		if q.target == nil {
			x.backOff(g, "its topic was deleted")
			return
		}
		q.target.deadLettersEnd.Store(uint64(q.target.Last))
	})
}

// LetGo prepares the deletion of the dead-letter topic t; groups recreate it when they need it. It reports false while
// a message is between two steps, because recovery would search for its dead letter after a sequence of this topic.
func (s *Service) LetGo(t *metadata.Topic) bool {
	for _, d := range s.loops {
		for key := range d.deadLetters.proposed { // including those of deleted groups
			if key.target == t.ID {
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
				q.target, q.recovered, q.next = nil, nil, 0 // any recovered dead letters have been abandoned
			}
		}
	}
	return true
}

// hasActiveDeadLetters reports whether a message of the group is between two steps to the dead-letter topic.
func (g *groupDelivery) hasActiveDeadLetters() bool {
	if slices.ContainsFunc(g.deadLetterQueues, func(q *deadLetterQueue) bool { return q != nil && q.searching }) {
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
