package group

import (
	"cmp"
	"slices"
)

// Share places a group's partitions within a spread topic.
//
// Every replica group assigns its own share, so left alone they would all give their remainders to the same members. Instead, each orders
// the members by consumer id and starts with the one whose turn it would be if the whole topic were dealt out in a circle. Replica groups
// that see the same consumers thereby balance the whole topic, without talking to each other.
type Share struct {
	// FirstPartition is the global number of local partition 0.
	FirstPartition int
	// TopicPartitions counts the partitions of all shares.
	TopicPartitions int
}

func (s Share) spread() bool { return s.TopicPartitions > 0 }

// SetShare follows the growth of a spread topic, which raises the default member limit.
func (m *Machine) SetShare(s Share) { m.opts.Share = s }

// targets computes who shall own each partition. live and previous are as in Assign.
func (m *Machine) targets(live, previous []uint64) []uint64 {
	if !m.opts.Share.spread() {
		return m.opts.Strategy.assign(live, previous)
	}
	if slices.ContainsFunc(m.members, func(mb *member) bool { return mb.restored && !mb.leaving }) {
		// The order is unknown until all members are back. A failover alone must move nothing.
		return Assign(live, previous)
	}
	order := slices.Clone(live)
	slices.SortStableFunc(order, func(a, b uint64) int { return cmp.Compare(m.member(a).consumer, m.member(b).consumer) })
	turn := m.opts.Share.FirstPartition % len(order)
	order = slices.Concat(order[turn:], order[:turn])
	if m.opts.Strategy == Sticky {
		return fill(order, previous, duesInOrder)
	}
	return m.opts.Strategy.assign(order, previous)
}

// duesInOrder gives the remainder to the first members, whatever they hold.
func duesInOrder(held []int, partitions int) []int { return dues(make([]int, len(held)), partitions) }
