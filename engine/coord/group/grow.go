package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// growPartitions raises the number of partitions to count. The new partitions have no owner, so a rebalance assigns
// them. In a broadcast group, every member gets all of them.
func (m *Machine) growPartitions(now time.Duration, count int, fx *Effects) {
	from := m.partitionCount
	m.partitionCount = count
	switch {
	case m.opts.Shared:
	case m.opts.Broadcast:
		for _, mb := range m.members {
			for i := from; i < count && !mb.leaving; i++ {
				p := mb.newBroadcastPartitionState(i)
				mb.ownedPartitions = append(mb.ownedPartitions, p)
				m.setPendingNotice(now, p, protocol.NoticeAssign)
				m.sendNotice(now, p, fx)
			}
		}
	default:
		for i := from; i < count; i++ {
			m.partitionStates = append(m.partitionStates, &partitionState{partition: uint16(i)})
		}
		m.needsReassign = true
		m.maybeProposeChanges(fx)
	}
}

// newBroadcastPartitionState returns the state of partition i for this member of a broadcast group.
func (mb *member) newBroadcastPartitionState(i int) *partitionState {
	return &partitionState{partition: uint16(i), owner: mb.id, indexInOwnerPartitions: i, targetOwner: mb.id,
		ownershipEpoch: uint64(mb.joinEpoch)}
}
