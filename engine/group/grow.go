package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// grow adds partitions up to count. They are free, so a rebalance assigns them. Every member of a broadcast group gets
// all of them.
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
				m.send(now, p, fx)
			}
		}
	default:
		for i := from; i < count; i++ {
			m.parts = append(m.parts, &part{partition: uint16(i)})
		}
		m.reassign = true
		m.prepare(fx)
	}
}

// broadcastPart returns a partition as a member of a broadcast group owns it.
func (mb *member) broadcastPart(i int) *part {
	return &part{partition: uint16(i), owner: mb.id, at: i, target: mb.id, epoch: uint64(mb.joinEpoch)}
}
