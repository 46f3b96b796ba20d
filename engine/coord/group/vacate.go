package group

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// revokeAll asks every owner to give up its partitions.
func (m *Machine) revokeAll(now time.Duration, fx *Effects) {
	for _, p := range m.partitionStates {
		if p.owner == 0 || p.awaitingNewOwner || p.awaitsRevoke() {
			continue
		}
		m.revoke(now, p, fx)
	}
}

// revoke stops new deliveries of a partition, and asks its owner to give it up.
func (m *Machine) revoke(now time.Duration, p *partitionState, fx *Effects) {
	m.setPendingNotice(now, p, protocol.NoticeRevoke)
	if m.isDelivering(p) {
		fx.add(Effect{Kind: Drain, Session: m.memberByID(p.owner).sessionID, Member: p.owner, Partition: p.partition,
			OwnershipEpoch: p.ownershipEpoch})
	}
	m.sendNotice(now, p, fx)
}

// isDelivering reports whether the partition's owner is connected and may have messages in flight.
func (m *Machine) isDelivering(p *partitionState) bool {
	mb := m.memberByID(p.owner)
	return p.assignConfirmed && mb != nil && mb.sessionID != 0
}

// Vacated reports whether no member of a partitioned group can have a message in flight; see Vacate.
func (m *Machine) Vacated() bool { return !slices.ContainsFunc(m.partitionStates, m.isDelivering) }
