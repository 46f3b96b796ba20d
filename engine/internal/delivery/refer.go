package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A busy leader refers a backlog to a follower: it asks the consumer to fetch the records there, the consumer reports each run that it holds,
// and the leader leases those messages with MSG_REF without reading them. Data comes before leases, so a slow or dead follower costs no attempt
// and needs no recovery: the leader stops waiting and sends the records itself. Retries, delayed and redriven
// messages always come from the leader.

const (
	// referralPatience is how long a partition waits for the consumer's next run.
	referralPatience = time.Second
	// referralRest is the pause after a referral that ended in order, and timeoutRest after one that ran out of patience.
	referralRest = time.Second
	timeoutRest  = 10 * time.Second
)

// referral is a reader's state of being referred. It belongs to the reader's loop.
type referral struct {
	id uint32 // of the latest one
	// con and epoch are the owner that it was made with; con is nil when it has ended.
	con   *consumer
	epoch uint64
	// next is the first message of runs.
	next ledger.Sequence
	runs container.Deque[prefetchedRun]
	// final: no further run will come.
	final bool
	// deadline is when waiting for a run ends, 0 unless it waits. wakeAt is the reader's latest entry in Loop.stalled.
	deadline, wakeAt time.Duration
	restUntil        time.Duration
}

// prefetchedRun is count messages that cost bytes of credit each.
type prefetchedRun struct {
	count uint32
	bytes uint64
}

// active reports whether the reader is referred under its present owner. f may be nil.
func (f *referral) active(rd *reader) bool {
	return f != nil && f.con != nil && f.con == rd.con && f.epoch == rd.epoch
}

// refer tries to deliver from message seq on by reference. If it does not report referred, the caller sends the message itself.
func (d *Loop) refer(con *consumer, rd *reader, p *pull, seq ledger.Sequence) (sent amount, why stop, referred bool) {
	if seq != rd.cur.Next() || !rd.referral.active(rd) && !d.beginReferral(con, rd, seq) {
		return amount{}, stopNone, false
	}
	switch f := rd.referral; {
	case seq != f.next || !d.mayRefer(con, rd.group): // the cursor was moved, or the group has changed
		d.endReferral(rd, referralRest)
	case f.runs.Len() > 0:
		rd.cur.CloseSpan() // only the client says that the run has no delayed message, and a span must not rely on that
		sent, why = d.sendRef(con, rd, p)
		return sent, why, true
	case f.final || rd.part.InTail(wal.Sequence(seq)):
		d.endReferral(rd, referralRest)
	case d.awaitRun(rd):
		return amount{}, stopReading, true
	default:
		d.s.cfg.Replica.Timeouts.Add(1)
		d.endReferral(rd, timeoutRest)
	}
	return amount{}, stopNone, false
}

// beginReferral refers a reader if others keep the loop busy and the next fresh message, seq, is only on disk.
func (d *Loop) beginReferral(con *consumer, rd *reader, seq ledger.Sequence) bool {
	g, f := rd.group, rd.referral
	if !d.offloads() || rd.part.InTail(wal.Sequence(seq)) || wal.Sequence(seq) < rd.part.begin() ||
		!d.mayRefer(con, g) || g.pool != nil || d.s.state.Frozen != "" || f != nil && d.real < f.restUntil ||
		!d.load.busy(d.real, con, d.s.cfg.Replica.OffloadBytes) ||
		rd.part.GapAhead(wal.Sequence(seq)) {
		return false
	}
	rd.referral = &referral{id: 1, con: con, epoch: rd.epoch, next: seq}
	if f != nil {
		rd.referral.id = f.id + 1
	}
	rd.dropCold()
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefBegin, Sequence: uint64(seq)})
	return true
}

func (d *Loop) endReferral(rd *reader, rest time.Duration) {
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefEnd})
	*rd.referral = referral{id: rd.referral.id, restUntil: d.real + rest}
}

// awaitRun reports whether the reader may go on waiting for the consumer, and has it woken when it may not.
func (d *Loop) awaitRun(rd *reader) bool {
	f := rd.referral
	if f.deadline == 0 {
		f.deadline = d.real + referralPatience
	}
	if d.real >= f.deadline {
		return false
	}
	if f.wakeAt <= d.real {
		f.wakeAt = f.deadline
		d.stalled.add(f.wakeAt, rd)
	}
	return true
}

// sendRef leases as much of the first run as credit and ledger allow.
func (d *Loop) sendRef(con *consumer, rd *reader, p *pull) (amount, stop) {
	f := rd.referral
	run, o := f.runs.Front(), newOffer(con, rd, p, f.next, 1)
	size := max(run.bytes, 1)
	switch {
	case run.bytes > o.credit.bytes:
		d.one.Size = int(run.bytes)
		return amount{}, stopShort
	case run.bytes > o.most.bytes && p.msgs > 0:
		return amount{}, stopLimit
	}
	affordable := min(max(min(o.credit.bytes, o.most.bytes)/size, 1), math.MaxUint16)
	n := min(run.count, o.most.count, o.credit.count, uint32(affordable))
	sent := amount{n, uint64(n) * run.bytes}
	d.pushRef(rd, protocol.MsgRef{Kind: protocol.RefDeliver, Sequence: uint64(f.next), Count: uint16(n), DeliveryID: d.lease(rd, f.next, n, 1, 0)})
	f.next += ledger.Sequence(n)
	if run.count -= n; run.count == 0 {
		f.runs.Pop()
	}
	d.s.cfg.Replica.Referred.Add(uint64(n))
	d.noteLoad(int(sent.bytes))
	d.load.attribute(rd, int(sent.bytes))
	return sent, stopNone
}

func (d *Loop) pushRef(rd *reader, m protocol.MsgRef) {
	f := rd.referral
	m.SubscriptionID, m.Partition, m.Referral, m.OwnershipEpoch = f.con.sub.ID, rd.part.id, f.id, f.epoch
	d.head = m.AppendFrame(d.head[:0])
	d.sendFrame(f.con, d.head, nil, nil)
}

// onPrefetched takes a run. One for a referral that has ended is no error: the two may have crossed.
func (d *Loop) onPrefetched(r *Request, m *protocol.Prefetched) {
	con := d.consumerOf(r, m.SubscriptionID)
	if con == nil {
		return
	}
	rd := d.readerFor(r, con, m.TopicID, m.Partition)
	if rd == nil {
		return
	}
	d.answerOK(r.Client, r.Req, r.Op)
	f := rd.referral
	if !f.active(rd) || f.con != con || f.id != m.Referral || f.final {
		return
	}
	if f.final = m.Count == 0 || f.runs.Len() == protocol.MaxPrefetchedRuns; !f.final {
		f.runs.Push(prefetchedRun{uint32(m.Count), uint64(m.MessageBytes)})
	}
	f.deadline = 0
	d.wake(rd)
}
