package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// Leases are not replicated, but workers keep running their jobs through a change of leader. If the new leader gave
// those jobs to other workers, later messages of a key could finish first. Members of a work queue therefore resume
// their leases with the new leader. A group with order per key delivers nothing from the start of the handover until
// its members are back or the wait times out. After a planned change the leases are also saved, so a member that
// returns later can still resume them; see leaseSaver.

const (
	// These are how long a new leader waits for members to resume their leases. The wait is shorter after a failure,
	// because some members may have died together with the old leader.
	resumeWaitAfterTransfer = 5 * time.Second
	resumeWaitAfterFailure  = time.Second
	// rejoinTimeout is how long the members of any group have to reconnect to a new leader. It equals
	// group.SessionTimeout.
	rejoinTimeout = 10 * time.Second
	// resumePollInterval is how often a waiting reader checks whether it may deliver again.
	resumePollInterval = 10 * time.Millisecond
)

// disconnectedMembers are the members of a work queue that may still resume leases after a restart or a change of
// leader. Any loop may use it.
type disconnectedMembers struct {
	// resumeDeadline is the monotonic time until which the members may hold up deliveries. It is set during a pause.
	resumeDeadline time.Duration
	// rejoinDeadline is the monotonic time until which earlier members may still reconnect. It is set during a pause,
	// for every kind of group; see earlierAttemptMayBeRunning.
	rejoinDeadline time.Duration
	memberCount    atomic.Int32
	leasesByMember sync.Map // maps a member's id to its []restoredLease, which may be nil
}

// restoredLease is a lease that recovery has restored from the ledger, and that its member has not resumed yet.
type restoredLease struct {
	reader *groupReader
	seq    ledger.Sequence
}

// startWaiting starts the wait for the members that a new leader finds in the metadata.
func (a *disconnectedMembers) startWaiting(g *metadata.Group, node *Replica, now time.Duration) {
	if len(g.Members) > 0 {
		a.rejoinDeadline = now + rejoinTimeout
	}
	if !g.Settings.Shared {
		return
	}
	switch {
	case node == nil && g.Settings.MaxInFlight == 0:
		// A standalone broker does not wait, unless it limits the jobs in flight. It at once delivers every message
		// that has no saved lease.
	case node == nil || node.TakingOver.Load():
		a.resumeDeadline = now + resumeWaitAfterTransfer
	default:
		a.resumeDeadline = now + resumeWaitAfterFailure
	}
	for _, m := range g.Members {
		a.leasesByMember.Store(m.ID, nil)
		a.memberCount.Add(1)
	}
}

// addLease notes a restored lease of a member. The loops must be paused.
func (a *disconnectedMembers) addLease(member uint64, l restoredLease) {
	if value, ok := a.leasesByMember.Load(member); ok {
		leases, _ := value.([]restoredLease)
		a.leasesByMember.Store(member, append(leases, l))
	}
}

// finishResuming notes that a member has resumed all the leases that it wants to keep. Its remaining saved leases are
// released, because the member never received those messages or has not started them.
func (a *disconnectedMembers) finishResuming(member uint64) {
	value, was := a.leasesByMember.LoadAndDelete(member)
	if !was {
		return
	}
	leases, _ := value.([]restoredLease)
	for _, l := range leases {
		l.reader.loop.leaseSaver.releaseUnresumed(l.reader, l.seq, member)
	}
	a.memberCount.Add(-1)
}

// awaitsResumes reports whether a new leader still waits for members to resume their leases. now is monotonic time.
func (a *disconnectedMembers) awaitsResumes(now time.Duration) bool {
	return now < a.resumeDeadline && a.memberCount.Load() > 0
}

// earlierAttemptMayBeRunning reports whether a message that seems to wait for a retry may in fact be running on a
// member that received it before a restart or a change of leader. Recovery restores such a delivery as a retry that is
// already due, so the two cases look the same.
func (rd *groupReader) earlierAttemptMayBeRunning(seq ledger.Sequence) bool {
	return rd.loop.monotonicNow < rd.group.disconnectedMembers.rejoinDeadline && seq <= rd.lastSeqOfEarlierLeader &&
		rd.cur.Progress(seq).At <= rd.loop.leaseNow
}

// isHandingOver reports whether the node is giving up its leadership in a planned transfer. r may be nil.
func (r *Replica) isHandingOver() bool { return r != nil && r.HandingOver.Load() }

// waitIfHandoverActive reports whether the reader must stop delivering for now. That applies while this node is
// stopping, is transferring its leadership, or is fenced for a move. It also applies while a new leader waits for
// members to resume their leases. If so, it schedules a wake-up to check again. It is called for groups with order per
// key or with a limit on the jobs in flight.
func (rd *groupReader) waitIfHandoverActive() bool {
	d, a := rd.loop, &rd.group.disconnectedMembers
	if !a.awaitsResumes(d.monotonicNow) && !d.service.isStoppingOrHandingOver() && !d.service.state.Fenced {
		return false
	}
	d.delayScheduler.wakeAfter(rd, resumePollInterval)
	return true
}

// resumeLease serves an ACK with the flag RESUME.
func (rd *groupReader) resumeLease(con *consumer, m *protocol.Ack) ledger.Verdict {
	if _, absent := rd.group.disconnectedMembers.leasesByMember.Load(con.sub.Member); !absent ||
		!rd.authorizeAndSelectConsumer(con) {
		return ledger.UnknownDelivery
	}
	seq, id := ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID)
	// The partition did not have this sequence when this leader started. After a restore from a backup, the sequence
	// may have been reused, so the member holds a different message.
	if seq > rd.lastSeqOfEarlierLeader {
		return ledger.UnknownDelivery
	}
	if rd.cancelStateOf(seq) != jobs.NotCancelled {
		return ledger.UnknownDelivery
	}
	v := rd.cur.Resume(seq, id, m.OwnershipEpoch, rd.loop.leaseNow)
	if v == ledger.Renewed {
		con.heldLeaseCount.Add(1)
		rd.loop.advisoryLeaseSaver.onResumed(rd, seq)
		if rd.cur.Suspect(seq) && !con.isProxy {
			con.suspectScheduler.onSuspectResumed(con, rd.loop.monotonicNow)
		}
	}
	return v
}

// isHostedMember reports whether a member is a gateway, which consumes for other clients. It implements
// ledger.Book.Hosted.
func (t groupTable) isHostedMember(group uint16, member uint64) bool {
	g := t[group]
	return g != nil && g.members[member] != nil && g.members[member].sub.HostedByGateway
}
