package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// Leases are not replicated, but workers keep working through a change of leader. If the new leader gave their messages
// to others, a key's later messages could finish first. Members of a work queue therefore resume their leases, and a
// group with order per key delivers nothing from the start of the handover until its members are back.
// After a planned change, a member that takes longer still finds its leases; see leaseKeeper.

const (
	// How long a new leader waits for the members. After a failure some of them may have died with the old one.
	resumeWaitAfterTransfer = 5 * time.Second
	resumeWaitAfterFailure  = time.Second
	// rejoinWait is how long the members of any group have to come back to a new leader: group.SessionTimeout.
	rejoinWait = 10 * time.Second
	// resumePollInterval is how often a partition checks whether the wait is over.
	resumePollInterval = 10 * time.Millisecond
)

// disconnectedMembers are the members of a work queue that may still resume leases after a restart or a change of
// leader. Any loop may use it.
type disconnectedMembers struct {
	resumeDeadline time.Duration // in real time; set during a pause
	rejoinDeadline time.Duration // likewise, but of any group; see mayRunEarlierAttempt
	count          atomic.Int32
	members        sync.Map // from a member's id to its []restoredLease, or nil
}

// restoredLease is a saved lease that waits for its member.
type restoredLease struct {
	reader *groupReader
	seq    ledger.Sequence
}

// startWaiting starts the wait for the members that a new leader finds in the metadata.
func (a *disconnectedMembers) startWaiting(g *metadata.Group, node *Replica, now time.Duration) {
	if len(g.Members) > 0 {
		a.rejoinDeadline = now + rejoinWait
	}
	if !g.Settings.Shared {
		return
	}
	switch {
	case node == nil && g.Settings.MaxInFlight == 0: // a standalone broker delivers at once whatever has no saved lease
	case node == nil || node.TakingOver.Load():
		a.resumeDeadline = now + resumeWaitAfterTransfer
	default:
		a.resumeDeadline = now + resumeWaitAfterFailure
	}
	for _, m := range g.Members {
		a.members.Store(m.ID, nil)
		a.count.Add(1)
	}
}

// addLease notes a restored lease of a member. It needs a pause.
func (a *disconnectedMembers) addLease(member uint64, l restoredLease) {
	if value, ok := a.members.Load(member); ok {
		leases, _ := value.([]restoredLease)
		a.members.Store(member, append(leases, l))
	}
}

// markResumed notes that a member has nothing more to resume, and releases its other saved leases. It has not started
// those messages, or never got them.
func (a *disconnectedMembers) markResumed(member uint64) {
	value, was := a.members.LoadAndDelete(member)
	if !was {
		return
	}
	leases, _ := value.([]restoredLease)
	for _, l := range leases {
		l.reader.loop.leases.releaseSoon(l.reader, l.seq, member)
	}
	a.count.Add(-1)
}

// mayResume reports whether a new leader still waits for members to resume their leases. now is real time.
func (a *disconnectedMembers) mayResume(now time.Duration) bool {
	return now < a.resumeDeadline && a.count.Load() > 0
}

// mayRunEarlierAttempt reports whether a message that waits for a retry may be running on a member that got it before a
// restart or a change of leader. Such an attempt is restored as a retry that is due.
func (rd *groupReader) mayRunEarlierAttempt(seq ledger.Sequence) bool {
	return rd.loop.monotonicNow < rd.group.disconnected.rejoinDeadline && seq <= rd.lastSeqOfEarlierLeader &&
		rd.cur.Progress(seq).At <= rd.loop.leaseNow
}

// isHandingOver reports whether the node is giving up its leadership in a planned transfer. r may be nil.
func (r *Replica) isHandingOver() bool { return r != nil && r.HandingOver.Load() }

// waitForHandover reports whether a change of leader holds back a partition with order per key or a limit on the jobs in
// flight. If so, it schedules a wake-up to check again.
func (rd *groupReader) waitForHandover() bool {
	d, a := rd.loop, &rd.group.disconnected
	if !a.mayResume(d.monotonicNow) && !d.s.isLeaving() {
		return false
	}
	d.delays.wakeAfter(rd, resumePollInterval)
	return true
}

// resumeLease serves an ACK with the flag RESUME.
func (rd *groupReader) resumeLease(con *consumer, m *protocol.Ack) ledger.Verdict {
	if _, absent := rd.group.disconnected.members.Load(con.sub.Member); !absent || !rd.authorizeConsumer(con) {
		return ledger.UnknownDelivery
	}
	seq, id := ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID)
	if seq > rd.lastSeqOfEarlierLeader { // a restored backup has reused the sequence, so the member holds another message
		return ledger.UnknownDelivery
	}
	if rd.markOf(seq) != unmarked {
		return ledger.UnknownDelivery
	}
	v := rd.cur.Resume(seq, id, m.OwnershipEpoch, rd.loop.leaseNow)
	if v == ledger.Renewed {
		con.heldLeases.Add(1)
		if rd.cur.Suspect(seq) && !con.isProxy {
			con.suspects.onResumed(con, rd.loop.monotonicNow)
		}
	}
	return v
}

// isHostedMember implements ledger.Book.Hosted.
func (t groupTable) isHostedMember(group uint16, member uint64) bool {
	g := t[group]
	return g != nil && g.members[member] != nil && g.members[member].sub.Hosted
}
