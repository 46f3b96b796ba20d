package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
)

// LetGo prepares the deletion of the dead-letter topic t: groups create it again when they need it. It reports false if a letter is
// committed as begun, because a start would look for that letter after a sequence of this very topic.
func (s *Service) LetGo(t *metadata.Topic) bool {
	for _, d := range s.loops {
		for place := range d.office.written {
			if place.letters == t.ID {
				return false // also those of groups that are gone
			}
		}
	}
	for _, g := range s.groups {
		if g.letterTopic == t.Name && g.lettersBegun() {
			return false
		}
	}
	for _, g := range s.groups {
		for _, b := range g.boxes {
			if b != nil && g.letterTopic == t.Name {
				b.part, b.searches, b.next = nil, nil, 0 // who was looked for there was given up
			}
		}
	}
	return true
}

// lettersBegun tells whether a message of the group is between two of the steps to the dead-letter topic.
func (g *groupDelivery) lettersBegun() bool {
	if slices.ContainsFunc(g.boxes, func(b *letterBox) bool { return b != nil && b.searching }) {
		return true
	}
	for rd := range g.readers() {
		if rd.cur.Burying() {
			return true // until its end is on record a start would look for the letter, and write it again
		}
		for _, l := range rd.letters {
			if l.state != letterQueued || l.rd.cur.Parked(l.seq) {
				return true
			}
		}
	}
	return false
}
