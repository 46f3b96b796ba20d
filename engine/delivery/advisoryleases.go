package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxAdvisoryLeasesPerSave bounds what a loop writes before a stop or a handover to about 1 MiB.
const maxAdvisoryLeasesPerSave = 1 << 14

// advisoryLeaseSaver keeps running jobs from being cancelled after a planned stop, move or change of leader, in the
// groups whose leases leaseSaver does not preserve. Those groups deliver such jobs again at once, but may have no free
// worker for a long time. Each loop has one.
type advisoryLeaseSaver struct {
	loop *Loop
	// uncommittedDetachCount counts the messages that detach has released, and whose rows are not committed yet.
	uncommittedDetachCount int
	// recovered has the advisory leases that recovery found. A delivery deletes its message's row even if the member
	// then releases the message unstarted, as a gateway does when it rejoins a partitioned group.
	recovered map[readerMessage]recoveredLease
}

type readerMessage struct {
	reader *groupReader
	seq    ledger.Sequence
}

type recoveredLease struct {
	member   uint64
	deadline time.Duration // monotonic
	failures int           // the message's failed attempts at recovery; a further one ends the lease
}

// load fills recovered. It runs at the end of recovery.
func (a *advisoryLeaseSaver) load() {
	d := a.loop
	a.recovered = map[readerMessage]recoveredLease{}
	var longest time.Duration
	for l, left := range ledger.AllAdvisoryLeases(d.ledger.stateMachine, d.wallMs) {
		if rd := d.service.groups.readerOf(l.Key); rd != nil {
			failures := rd.cur.Progress(l.Sequence).Failures
			a.recovered[readerMessage{rd, l.Sequence}] = recoveredLease{l.Member, d.monotonicNow + left, failures}
			longest = max(longest, left)
		}
	}
	if longest > 0 {
		d.workQueueTimers.Add(d.monotonicNow+longest, a)
	}
}

// onTimer frees the recovered leases when the last one has expired.
func (a *advisoryLeaseSaver) onTimer(*Loop) { a.recovered = nil }

// onResumed ends the advisory lease of a message whose worker has a real one again.
func (a *advisoryLeaseSaver) onResumed(rd *groupReader, seq ledger.Sequence) {
	delete(a.recovered, readerMessage{rd, seq})
}

// appliesTo reports whether a reader's leases are saved as advisory ones. In a partitioned group that holds only for a
// gateway, because any other member learns that its deliveries have ended with its connection.
func (a *advisoryLeaseSaver) appliesTo(rd *groupReader) bool {
	g := rd.group
	if g.savesLeases() || g.isBroadcast {
		return false
	}
	return g.workQueue != nil || (rd.owner != nil && rd.owner.sub.HostedByGateway)
}

func (a *advisoryLeaseSaver) leasesOf(rd *groupReader) ledger.AdvisoryLeases {
	return ledger.AdvisoryLeasesOf(rd.cur, a.loop.leaseNow, a.loop.wallMs)
}

// waitIfStopping reports whether a reader must not deliver, because saveAll may have run already. If so, it schedules a
// wake-up, since a handover can be aborted.
func (a *advisoryLeaseSaver) waitIfStopping(rd *groupReader) bool {
	if !a.loop.service.isStoppingOrHandingOver() || !a.appliesTo(rd) {
		return false
	}
	a.loop.delayScheduler.wakeAfter(rd, resumePollInterval)
	return true
}

// saveAll queues the rows of the loop's current leases, and returns their number.
func (a *advisoryLeaseSaver) saveAll() (saved int) {
	d := a.loop
	if !d.service.state.servesConsumers() {
		return 0
	}
	var readers []*groupReader
	for _, cur := range d.ledger.stateMachine.Cursors() {
		d.service.noteProgressOf(d)
		if rd := d.service.groups.readerOf(cur.Key()); rd != nil && cur.InFlight() > 0 && a.appliesTo(rd) {
			readers = append(readers, rd)
		}
	}
	// A queue that prefetches thousands of short jobs must not use up the limit before one with a few long jobs.
	slices.SortStableFunc(readers, func(x, y *groupReader) int { return cmp.Compare(x.cur.InFlight(), y.cur.InFlight()) })
	for _, rd := range readers {
		saved += a.leasesOf(rd).SaveAll(maxAdvisoryLeasesPerSave-saved, func(member uint64) bool {
			return d.leaseSaver.graceOf(rd.group, member) > 0
		})
	}
	return saved
}

// saveRenewed saves a lease that was renewed or resumed during a stop, and returns the verdict for the request.
func (a *advisoryLeaseSaver) saveRenewed(rd *groupReader, seq ledger.Sequence) ledger.Verdict {
	member, held := rd.cur.Holder(seq)
	if held && a.appliesTo(rd) && a.leasesOf(rd).Save(seq, member, rd.group.cursorOptions.Lease) {
		return ledger.Settling
	}
	return ledger.Renewed
}

// detach serves a NACK with the flag DETACH. It releases the message, and saves how long its worker may still run it.
func (a *advisoryLeaseSaver) detach(rd *groupReader, m *protocol.Nack) ledger.Verdict {
	seq := ledger.Sequence(m.Sequence)
	verdict := rd.cur.Release(seq, ledger.DeliveryID(m.DeliveryID), m.OwnershipEpoch)
	a.loop.wakeReader(rd)
	left := cmp.Or(time.Duration(m.LeaseMs)*time.Millisecond, rd.group.cursorOptions.Lease)
	if verdict != ledger.Released || !a.appliesTo(rd) || !a.leasesOf(rd).Save(seq, ledger.NoMember, left) {
		return verdict
	}
	a.uncommittedDetachCount++
	a.loop.ledger.respondAfterCommit(pendingResponse{onOutcome: func(error) { a.uncommittedDetachCount-- }})
	return ledger.Settling
}

// mayBeRunning reports whether a message has an advisory lease whose worker may still run it. A member of a work queue
// that is back would have resumed the lease if it had started the job.
func (a *advisoryLeaseSaver) mayBeRunning(rd *groupReader, seq ledger.Sequence) bool {
	member, ok := a.holderOf(rd, seq)
	if !ok {
		return false
	}
	_, mayResume := rd.group.disconnectedMembers.leasesByMember.Load(member)
	return rd.group.workQueue == nil || rd.group.members[member] == nil || mayResume
}

// holderOf returns the member of a message's advisory lease. ok is false if there is none or it has ended.
func (a *advisoryLeaseSaver) holderOf(rd *groupReader, seq ledger.Sequence) (member uint64, ok bool) {
	if member, ok := a.leasesOf(rd).Holder(seq); ok {
		return member, true
	}
	l, ok := a.recovered[readerMessage{rd, seq}]
	return l.member, ok && a.loop.monotonicNow < l.deadline && rd.cur.Progress(seq).Failures == l.failures
}
