package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// grow adds partitions up to count. They have no owner, so a rebalance assigns them. In a broadcast group every member
// gets all of them.
func (m *Machine) grow(now time.Duration, count int, fx *Effects) {
	from := m.partitions
	m.partitions = count
	switch {
	case m.opts.Shared:
	case m.opts.Broadcast:
		for _, mb := range m.members {
			for i := from; i < count && !mb.leaving; i++ {
				p := mb.broadcastPart(i)
				mb.parts = append(mb.parts, p)
				m.newNotice(now, p, protocol.NoticeAssign)
				m.sendNotice(now, p, fx)
			}
		}
	default:
		for i := from; i < count; i++ {
			m.parts = append(m.parts, &partitionState{partition: uint16(i)})
		}
		m.needsReassign = true
		m.maybePropose(fx)
	}
}

// broadcastPart returns the state of partition i for this member of a broadcast group.
func (mb *member) broadcastPart(i int) *partitionState {
	return &partitionState{partition: uint16(i), owner: mb.id, ownerIndex: i, targetOwner: mb.id,
		ownershipEpoch: uint64(mb.joinEpoch)}
}
