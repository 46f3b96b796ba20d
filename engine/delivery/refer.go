package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A busy leader can "refer" a consumer's backlog to a follower. The leader asks the consumer to fetch the records from
// a follower. The consumer reports each range of consecutive messages that it has fetched, and the leader leases them
// with MSG_REF without reading them. The data arrives before the lease begins, so a slow or dead follower costs no
// attempt and needs no recovery: the leader just stops waiting and sends the records itself. Retries, delayed messages
// and messages that were redriven for one group always come from the leader (see mayReferToFollower).

const (
	// referralTimeout is how long a reader waits for the consumer to report the next messages that it has fetched from
	// a follower.
	referralTimeout = time.Second
	// referralCooldown is the wait before the next referral after one that ended normally, and referralTimeoutCooldown
	// after one that timed out.
	referralCooldown        = time.Second
	referralTimeoutCooldown = 10 * time.Second
)

// referral is the state of a reader's latest request that its consumer fetch a backlog from a follower. It belongs to
// the reader's loop.
type referral struct {
	id uint32 // starts at 1 and rises with each referral of the reader
	// con and ownerEpoch identify the owner for which the referral began. con is nil once it has ended.
	con        *consumer
	ownerEpoch uint64
	// firstUnleasedSeq is the first sequence in prefetchedRanges. Those are the messages that the consumer has fetched
	// from a follower, but has no lease for yet.
	firstUnleasedSeq ledger.Sequence
	prefetchedRanges container.Deque[prefetchedRange]
	// closedToNewRanges is set when no further fetched range will be accepted.
	closedToNewRanges bool
	// rangeWaitDeadline is when the wait for the next fetched range ends, or 0 if there is no wait. wakeAt is the time
	// of the latest wake-up that mayAwaitPrefetchedRange has scheduled.
	rangeWaitDeadline, wakeAt time.Duration
	cooldownUntil             time.Duration
}

// prefetchedRange is a series of consecutive messages that a consumer has fetched from a follower. Each of its count
// messages costs bytesPerMessage of credit.
type prefetchedRange struct {
	count           uint32
	bytesPerMessage uint64
}

// isActiveFor reports whether the referral is in progress for the reader's current owner. f may be nil.
func (f *referral) isActiveFor(rd *groupReader) bool {
	return f != nil && f.con != nil && f.con == rd.owner && f.ownerEpoch == rd.ownershipEpoch
}

// sendByReference tries to deliver messages from seq on with MSG_REF, which leases messages that the consumer has
// fetched from a follower. If the result referred is false, the caller has to send the message itself.
func (d *Loop) sendByReference(
	con *consumer, rd *groupReader, p *waitingPull, seq ledger.Sequence,
) (sent creditAmount, why stopReason, referred bool) {
	if seq != rd.cur.Next() || (!rd.referral.isActiveFor(rd) && !d.beginReferral(con, rd, seq)) {
		return creditAmount{}, stopNone, false
	}
	switch f := rd.referral; {
	case seq != f.firstUnleasedSeq || !mayReferToFollower(con, rd.group):
		// The referral ends if the cursor was moved, or if the group's settings no longer allow it.
		d.endReferral(rd, referralCooldown)
	case f.prefetchedRanges.Len() > 0:
		// End the cursor's open span of delayed messages before the fetched range. Only the client has checked that the
		// range has no delayed message, and a span must not rely on the client.
		rd.cur.CloseSpan()
		sent, why = d.leaseByReference(con, rd, p)
		return sent, why, true
	case f.closedToNewRanges || rd.part.InTail(wal.Sequence(seq)):
		d.endReferral(rd, referralCooldown)
	case d.mayAwaitPrefetchedRange(rd):
		return creditAmount{}, stopAwaitsDiskRead, true
	default:
		d.service.cfg.Replica.Timeouts.Add(1)
		d.endReferral(rd, referralTimeoutCooldown)
	}
	return creditAmount{}, stopNone, false
}

// beginReferral asks the consumer to fetch its backlog from a follower, if other clients keep the loop busy and the
// next new message, seq, is only on disk. It reports whether it did.
func (d *Loop) beginReferral(con *consumer, rd *groupReader, seq ledger.Sequence) bool {
	g, f := rd.group, rd.referral
	if !d.referralsEnabled() || rd.part.InTail(wal.Sequence(seq)) ||
		wal.Sequence(seq) < rd.part.firstSeqAfterPendingTrim() ||
		!mayReferToFollower(con, g) || g.workQueue != nil || d.service.state.FrozenReason != "" ||
		(f != nil && d.monotonicNow < f.cooldownUntil) ||
		!d.loadMeter.otherTrafficReaches(d.monotonicNow, con, d.service.cfg.Replica.OffloadBytes) ||
		rd.part.MayHaveGapFrom(wal.Sequence(seq)) {
		return false
	}
	if t, ok := d.topics.Registry().Topic(rd.part.topic); !ok || t.Settings.Import.Imported() {
		// Do not refer a topic that was imported from Kafka. It may have gaps anywhere in its segments, and the leader
		// cannot skip them without reading.
		return false
	}
	rd.referral = &referral{id: 1, con: con, ownerEpoch: rd.ownershipEpoch, firstUnleasedSeq: seq}
	if f != nil {
		rd.referral.id = f.id + 1
	}
	rd.releaseColdReads()
	d.pushMsgRef(rd, protocol.MsgRef{Kind: protocol.RefBegin, Sequence: uint64(seq)})
	return true
}

func (d *Loop) endReferral(rd *groupReader, rest time.Duration) {
	d.pushMsgRef(rd, protocol.MsgRef{Kind: protocol.RefEnd})
	*rd.referral = referral{id: rd.referral.id, cooldownUntil: d.monotonicNow + rest}
}

// mayAwaitPrefetchedRange reports whether the reader may keep waiting for the consumer to report its next fetched
// range. If so, it schedules a wake-up for the deadline.
func (d *Loop) mayAwaitPrefetchedRange(rd *groupReader) bool {
	f := rd.referral
	if f.rangeWaitDeadline == 0 {
		f.rangeWaitDeadline = d.monotonicNow + referralTimeout
	}
	if d.monotonicNow >= f.rangeWaitDeadline {
		return false
	}
	if f.wakeAt <= d.monotonicNow {
		f.wakeAt = f.rangeWaitDeadline
		d.readerWakeups.Add(f.wakeAt, rd)
	}
	return true
}

// leaseByReference leases as many messages of the first fetched range as the credit, the PULL and the cursor allow, and
// announces them with MSG_REF.
func (d *Loop) leaseByReference(con *consumer, rd *groupReader, p *waitingPull) (creditAmount, stopReason) {
	f := rd.referral
	run, o := f.prefetchedRanges.Front(), newFrameOffer(con, rd, p, f.firstUnleasedSeq, 1)
	size := max(run.bytesPerMessage, 1)
	switch {
	case run.bytesPerMessage > o.availableCredit.bytes:
		d.decodedMessage.Size = int(run.bytesPerMessage)
		return creditAmount{}, stopTooLittleByteCredit
	case run.bytesPerMessage > o.ledgerAndPullLimit.bytes && p.sentMsgs > 0:
		return creditAmount{}, stopPullLimit
	}
	affordable := min(max(min(o.availableCredit.bytes, o.ledgerAndPullLimit.bytes)/size, 1), math.MaxUint16)
	n := min(run.count, o.ledgerAndPullLimit.count, o.availableCredit.count, uint32(affordable))
	sent := creditAmount{n, uint64(n) * run.bytesPerMessage}
	d.pushMsgRef(rd, protocol.MsgRef{Kind: protocol.RefDeliver, Sequence: uint64(f.firstUnleasedSeq), Count: uint16(n),
		DeliveryID: d.leaseMessages(rd, f.firstUnleasedSeq, n, 1, 0)})
	f.firstUnleasedSeq += ledger.Sequence(n)
	run.count -= n
	if run.count == 0 {
		f.prefetchedRanges.Pop()
	}
	d.service.cfg.Replica.Referred.Add(uint64(n))
	d.recordTrafficBytes(int(sent.bytes))
	d.loadMeter.attributeToBacklog(rd, int(sent.bytes))
	return sent, stopNone
}

func (d *Loop) pushMsgRef(rd *groupReader, m protocol.MsgRef) {
	f := rd.referral
	m.SubscriptionID, m.Partition, m.Referral, m.OwnershipEpoch = f.con.sub.ID, rd.part.id, f.id, f.ownerEpoch
	d.frameHeader = m.AppendFrame(d.frameHeader[:0])
	d.sendFrame(f.con, d.frameHeader, nil, nil)
}

// onPrefetched queues a range of messages that the consumer has fetched from a follower. A range for a referral that
// has ended is ignored without an error, because the client may have sent it before it received the RefEnd.
func (d *Loop) onPrefetched(r *port.Request, m *protocol.Prefetched) {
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
	if !f.isActiveFor(rd) || f.con != con || f.id != m.Referral || f.closedToNewRanges {
		return
	}
	f.closedToNewRanges = m.Count == 0 || f.prefetchedRanges.Len() == protocol.MaxPrefetchedRuns
	if !f.closedToNewRanges {
		f.prefetchedRanges.Push(prefetchedRange{uint32(m.Count), uint64(m.MessageBytes)})
	}
	f.rangeWaitDeadline = 0
	d.wakeReader(rd)
}
