package check

import (
	"cmp"
	"maps"
	"slices"
)

const anyPartition = -1

// positions is what the log, confirmations and deliveries say about where messages are or were. It leaves out what a
// restore may have discarded, because positions are then used again.
type positions struct {
	// owner is the id of the message at each position.
	owner map[Position]string
	// of lists the positions of each message, without its redriven copies.
	of map[string][]Position
	// sightings has every partition.
	sightings map[int][]sighting
	// vacant counts the positions that were used by an unknown message.
	vacant int
}

// sighting says that a sequence was in use at a time.
type sighting struct {
	sequence uint64
	time     Time
}

// told returns as much of m's position as its producer was told.
func (m *Message) told() Position {
	if m.Outcome != Confirmed {
		return Position{Partition: anyPartition}
	}
	return m.At
}

func (p Position) exact() bool { return p.Partition >= 0 && p.Sequence > 0 }

// checkPositions fills c.positions, and requires each position to have one message, even if that was removed later.
func (c *checker) checkPositions() {
	c.positions = positions{owner: map[Position]string{}, of: map[string][]Position{}, sightings: map[int][]sighting{}}
	for partition := range c.Removed {
		c.positions.sightings[partition] = nil
	}
	for _, e := range c.Log {
		c.claim("the log", e.ID(), e.At, endOfTime, e.RedrivenTo != "")
	}
	for _, m := range c.Messages {
		if m.told().exact() && !c.rolledBack(m) {
			c.claim(m.Producer.Name, m.ID(), m.At, m.Answered, false)
		}
	}
	for _, m := range c.Messages {
		for _, j := range c.deliveries[m.ID()] {
			if j.At.exact() && !c.deliveryUndone(j, m) {
				c.claim(j.Worker, m.ID(), j.At, j.Started, c.ofCopy[j])
			}
		}
	}
	c.positions.countVacant(c.Removed)
	c.checkSequences()
}

// checkSequences covers the clients that are told no partition: a sequence is confirmed at most once for each.
func (c *checker) checkSequences() {
	uses := map[uint64]int{}
	for _, m := range c.Messages {
		if sequence := m.told().Sequence; sequence > 0 && !c.rolledBack(m) {
			if uses[sequence]++; uses[sequence] > len(c.positions.sightings) {
				c.report(Misplaced, "%s was confirmed at sequence %d, which is taken in every partition", m, sequence)
			}
		}
	}
}

func (p *positions) countVacant(removed map[int]uint64) {
	p.vacant = -len(p.owner)
	for partition, sightings := range p.sightings {
		end := removed[partition]
		for _, s := range sightings {
			end = max(end, s.sequence)
		}
		p.vacant += int(end)
	}
}

func (p *positions) takeVacant() bool {
	p.vacant--
	return p.vacant >= 0
}

func (c *checker) claim(witness, id string, at Position, t Time, redriven bool) {
	p := &c.positions
	owner, taken := p.owner[at]
	if taken && owner != id {
		c.report(Misplaced, "%s has %s at %s, which is the position of %s", witness, id, at, owner)
		return
	}
	p.owner[at] = id
	if !redriven && !slices.Contains(p.of[id], at) {
		p.of[id] = append(p.of[id], at)
	}
	p.sightings[at.Partition] = append(p.sightings[at.Partition], sighting{at.Sequence, t})
}

// reached returns the highest sequence of a partition that was seen before t. Whatever is sent from t on lies beyond.
func (p *positions) reached(partition int, t Time) (sequence uint64) {
	for _, s := range p.sightings[partition] {
		if s.time < t {
			sequence = max(sequence, s.sequence)
		}
	}
	return sequence
}

// inOrder returns the known positions by partition and sequence.
func (p *positions) inOrder() []Position {
	return slices.SortedFunc(maps.Keys(p.owner), func(a, b Position) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Sequence, b.Sequence))
	})
}

// candidates returns where m was stored. If nobody saw that, it returns the first position of each partition that m
// can have had: whatever may remove m from a later position may remove it from that one too.
func (p *positions) candidates(m *Message) []Position {
	told := m.told()
	if told.exact() {
		return []Position{told}
	}
	found := filter(p.of[m.ID()], told.matches)
	if len(found) > 0 {
		return found
	}
	for _, partition := range slices.Sorted(maps.Keys(p.sightings)) {
		at := Position{partition, max(p.reached(partition, m.Sent)+1, told.Sequence)}
		for p.owner[at] != "" && p.owner[at] != m.ID() {
			at.Sequence++
		}
		if told.matches(at) {
			found = append(found, at)
		}
	}
	return found
}
