package group

import (
	"cmp"
	"slices"
)

// Share describes one placement of a spread topic: where this replica group's partitions lie within the whole topic.
//
// Each replica group assigns its own partitions. When those do not divide evenly, some members get one more, and
// without coordination every replica group would pick the same members. To avoid that, each replica group sorts the
// members by consumer id. It then starts with the member that would get FirstPartition if the whole topic were assigned
// round-robin. Replica groups that see the same consumers thereby balance the whole topic without communicating.
type Share struct {
	// FirstPartition is the number, within the whole spread topic, of this placement's partition 0.
	FirstPartition int
	// TopicPartitions counts the partitions of all placements.
	TopicPartitions int
}

func (s Share) isSpread() bool { return s.TopicPartitions > 0 }

// SetShare updates the Share after a spread topic has grown, which raises the default member limit.
func (m *Machine) SetShare(s Share) { m.opts.Share = s }

// computeTargetOwners returns the member that should own each partition. eligible lists the ids of the members that may
// get partitions. previous has each partition's current member, or 0.
func (m *Machine) computeTargetOwners(eligible, previous []uint64) []uint64 {
	if !m.opts.Share.isSpread() {
		return m.opts.Strategy.assign(eligible, previous)
	}
	if slices.ContainsFunc(m.members, func(mb *member) bool { return mb.awaitingRejoin && !mb.leaving }) {
		// The members cannot be sorted until all of them have rejoined and given their consumer ids. A failover alone
		// must not move partitions, so use the sticky assignment until then.
		return Assign(eligible, previous)
	}
	order := slices.Clone(eligible)
	slices.SortStableFunc(order, func(a, b uint64) int { return cmp.Compare(m.memberByID(a).consumerID, m.memberByID(b).consumerID) })
	offset := m.opts.Share.FirstPartition % len(order)
	order = slices.Concat(order[offset:], order[:offset])
	if m.opts.Strategy == Sticky {
		return assignByQuota(order, previous, quotasFavoringFirstMembers)
	}
	return m.opts.Strategy.assign(order, previous)
}

// quotasFavoringFirstMembers returns how many partitions each member should have. Unlike stickyQuotas, it gives the
// remainder to the first members, regardless of how many partitions they hold.
func quotasFavoringFirstMembers(held []int, partitions int) []int {
	return stickyQuotas(make([]int, len(held)), partitions)
}
