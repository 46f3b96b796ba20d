package group

import (
	"cmp"
	"slices"
)

// Share locates a group's partitions within a spread topic; it describes one placement.
//
// Each replica group assigns its own partitions, so uncoordinated they would all give their remainders to the same
// members. Instead, each sorts the members by consumer id, and starts with the one that would get FirstPartition if the
// whole topic were assigned round-robin. Replica groups that see the same consumers thereby balance the whole topic
// without communicating.
type Share struct {
	// FirstPartition is the global number of local partition 0.
	FirstPartition int
	// TopicPartitions counts the partitions of all placements.
	TopicPartitions int
}

func (s Share) isSpread() bool { return s.TopicPartitions > 0 }

// SetShare updates the Share after a spread topic has grown, which raises the default member limit.
func (m *Machine) SetShare(s Share) { m.opts.Share = s }

// computeTargetOwners returns the member that should own each partition. eligible and previous are the arguments of
// Assign.
func (m *Machine) computeTargetOwners(eligible, previous []uint64) []uint64 {
	if !m.opts.Share.isSpread() {
		return m.opts.Strategy.assign(eligible, previous)
	}
	if slices.ContainsFunc(m.members, func(mb *member) bool { return mb.awaitingRejoin && !mb.leaving }) {
		// Consumer ids, and thus the order, are unknown until all members have rejoined. A failover alone must move
		// nothing, so assign stickily.
		return Assign(eligible, previous)
	}
	order := slices.Clone(eligible)
	slices.SortStableFunc(order, func(a, b uint64) int { return cmp.Compare(m.member(a).consumerID, m.member(b).consumerID) })
	offset := m.opts.Share.FirstPartition % len(order)
	order = slices.Concat(order[offset:], order[:offset])
	if m.opts.Strategy == Sticky {
		return assignByQuota(order, previous, quotasFavoringFirstMembers)
	}
	return m.opts.Strategy.assign(order, previous)
}

// quotasFavoringFirstMembers gives the remainder to the first members, whatever they hold.
func quotasFavoringFirstMembers(held []int, partitions int) []int {
	return stickyQuotas(make([]int, len(held)), partitions)
}
