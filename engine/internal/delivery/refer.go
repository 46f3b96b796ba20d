package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A busy leader refers a backlog to a follower. It asks the consumer to fetch the records there, the consumer reports
// each run of messages that it holds, and the leader leases them with MSG_REF without reading them. The data arrives
// before the lease, so a slow or dead follower costs no attempt and needs no recovery: the leader stops waiting and
// sends the records itself. Retries and delayed messages always come from the leader, and so does a message that was
// redriven for one group (see mayReferToFollower).

const (
	// referralTimeout is how long a partition waits for the consumer's next run.
	referralTimeout = time.Second
	// referralCooldown is the wait before the next referral after one that ended normally, and referralTimeoutCooldown
	// after one that timed out.
	referralCooldown        = time.Second
	referralTimeoutCooldown = 10 * time.Second
)

// referral is the state of a reader's latest referral. It belongs to the reader's loop.
type referral struct {
	id uint32 // counts the reader's referrals
	// con and ownerEpoch identify the owner for which the referral began. con is nil once it has ended.
	con        *consumer
	ownerEpoch uint64
	// nextRunFirstSeq is the first message of runs.
	nextRunFirstSeq ledger.Sequence
	runs            container.Deque[prefetchedRun]
	// closedToNewRuns is set when no further run will be accepted.
	closedToNewRuns bool
	// runWaitDeadline is when the wait for a run ends, or 0 if there is no wait. wakeAt is the time of the latest
	// wake-up that awaitPrefetchedRun has scheduled.
	runWaitDeadline, wakeAt time.Duration
	cooldownUntil           time.Duration
}

// prefetchedRun is count messages that cost bytes of credit each.
type prefetchedRun struct {
	count uint32
	bytes uint64
}

// active reports whether the referral is in progress for the reader's current owner. f may be nil.
func (f *referral) active(rd *groupReader) bool {
	return f != nil && f.con != nil && f.con == rd.con && f.ownerEpoch == rd.ownershipEpoch
}

// sendByReference tries to deliver from message seq on with MSG_REF. Unless referred is true, the caller sends the
// message itself.
func (d *Loop) sendByReference(con *consumer, rd *groupReader, p *pull, seq ledger.Sequence) (sent creditAmount, why stopReason, referred bool) {
	if seq != rd.cur.Next() || (!rd.referral.active(rd) && !d.beginReferral(con, rd, seq)) {
		return creditAmount{}, stopNone, false
	}
	switch f := rd.referral; {
	case seq != f.nextRunFirstSeq || !d.mayReferToFollower(con, rd.group): // the cursor was moved, or the group has changed
		d.endReferral(rd, referralCooldown)
	case f.runs.Len() > 0:
		rd.cur.CloseSpan() // only the client says that the run has no delayed message, and a span must not rely on that
		sent, why = d.sendRef(con, rd, p)
		return sent, why, true
	case f.closedToNewRuns || rd.part.InTail(wal.Sequence(seq)):
		d.endReferral(rd, referralCooldown)
	case d.awaitPrefetchedRun(rd):
		return creditAmount{}, stopAwaitsDiskRead, true
	default:
		d.s.cfg.Replica.Timeouts.Add(1)
		d.endReferral(rd, referralTimeoutCooldown)
	}
	return creditAmount{}, stopNone, false
}

// beginReferral starts a referral if other clients keep the loop busy and the next new message, seq, is only on disk.
// It reports whether it did.
func (d *Loop) beginReferral(con *consumer, rd *groupReader, seq ledger.Sequence) bool {
	g, f := rd.group, rd.referral
	if !d.referralsEnabled() || rd.part.InTail(wal.Sequence(seq)) || wal.Sequence(seq) < rd.part.effectiveFirst() ||
		!d.mayReferToFollower(con, g) || g.workQueue != nil || d.s.state.Frozen != "" || (f != nil && d.monotonicNow < f.cooldownUntil) ||
		!d.load.otherTrafficReaches(d.monotonicNow, con, d.s.cfg.Replica.OffloadBytes) ||
		rd.part.GapAhead(wal.Sequence(seq)) {
		return false
	}
	if t, ok := d.topics.Registry().Topic(rd.part.topic); !ok || t.Settings.Import.Imported() {
		return false // its segments may have gap records anywhere
	}
	rd.referral = &referral{id: 1, con: con, ownerEpoch: rd.ownershipEpoch, nextRunFirstSeq: seq}
	if f != nil {
		rd.referral.id = f.id + 1
	}
	rd.releaseColdReads()
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefBegin, Sequence: uint64(seq)})
	return true
}

func (d *Loop) endReferral(rd *groupReader, rest time.Duration) {
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefEnd})
	*rd.referral = referral{id: rd.referral.id, cooldownUntil: d.monotonicNow + rest}
}

// awaitPrefetchedRun reports whether the reader may keep waiting for the consumer's next run. If so, it schedules a
// wake-up for the deadline.
func (d *Loop) awaitPrefetchedRun(rd *groupReader) bool {
	f := rd.referral
	if f.runWaitDeadline == 0 {
		f.runWaitDeadline = d.monotonicNow + referralTimeout
	}
	if d.monotonicNow >= f.runWaitDeadline {
		return false
	}
	if f.wakeAt <= d.monotonicNow {
		f.wakeAt = f.runWaitDeadline
		d.readerWakeups.add(f.wakeAt, rd)
	}
	return true
}

// sendRef leases as much of the first run as credit and ledger allow.
func (d *Loop) sendRef(con *consumer, rd *groupReader, p *pull) (creditAmount, stopReason) {
	f := rd.referral
	run, o := f.runs.Front(), newFrameOffer(con, rd, p, f.nextRunFirstSeq, 1)
	size := max(run.bytes, 1)
	switch {
	case run.bytes > o.credit.bytes:
		d.message.Size = int(run.bytes)
		return creditAmount{}, stopTooFewBytes
	case run.bytes > o.ledgerAndPullLimit.bytes && p.sentMsgs > 0:
		return creditAmount{}, stopPullLimit
	}
	affordable := min(max(min(o.credit.bytes, o.ledgerAndPullLimit.bytes)/size, 1), math.MaxUint16)
	n := min(run.count, o.ledgerAndPullLimit.count, o.credit.count, uint32(affordable))
	sent := creditAmount{n, uint64(n) * run.bytes}
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefDeliver, Sequence: uint64(f.nextRunFirstSeq), Count: uint16(n),
		DeliveryID: d.leaseMessages(rd, f.nextRunFirstSeq, n, 1, 0)})
	f.nextRunFirstSeq += ledger.Sequence(n)
	run.count -= n
	if run.count == 0 {
		f.runs.Pop()
	}
	d.s.cfg.Replica.Referred.Add(uint64(n))
	d.noteLoad(int(sent.bytes))
	d.load.attributeToBacklog(rd, int(sent.bytes))
	return sent, stopNone
}

func (d *Loop) pushRef(rd *groupReader, m protocol.MsgRef) {
	f := rd.referral
	m.SubscriptionID, m.Partition, m.Referral, m.OwnershipEpoch = f.con.sub.ID, rd.part.id, f.id, f.ownerEpoch
	d.frameHeader = m.AppendFrame(d.frameHeader[:0])
	d.sendFrame(f.con, d.frameHeader, nil, nil)
}

// onPrefetched queues a run that the consumer has fetched from a follower. A run for a referral that has ended is no
// error, since the report may have crossed the RefEnd.
func (d *Loop) onPrefetched(r *Request, m *protocol.Prefetched) {
	con := d.consumerOrRefuse(r, m.SubscriptionID)
	if con == nil {
		return
	}
	rd := d.readerOrRefuse(r, con, m.TopicID, m.Partition)
	if rd == nil {
		return
	}
	d.respondOK(r.Client, r.Req, r.Op)
	f := rd.referral
	if !f.active(rd) || f.con != con || f.id != m.Referral || f.closedToNewRuns {
		return
	}
	f.closedToNewRuns = m.Count == 0 || f.runs.Len() == protocol.MaxPrefetchedRuns
	if !f.closedToNewRuns {
		f.runs.Push(prefetchedRun{uint32(m.Count), uint64(m.MessageBytes)})
	}
	f.runWaitDeadline = 0
	d.wakeReader(rd)
}
