package delivery

import (
	"math"
	"slices"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A subscription with SubFlagBatches receives stored records unchanged. Messages are encoded again only if the
// subscription cannot take a whole batch, as with a retry, an ordered group or a small credit window.

// maxBatchFrameBytes is the size beyond which no further record is added to a MSG_BATCH.
const maxBatchFrameBytes = 256 << 10

// creditAmount is a number of messages and their cost in credit bytes.
type creditAmount struct {
	count uint32
	bytes uint64
}

func (a creditAmount) plus(count, bytes int) creditAmount {
	return creditAmount{a.count + uint32(count), a.bytes + uint64(bytes)}
}

func (a creditAmount) fitsWithin(limit creditAmount) bool {
	return a.count <= limit.count && a.bytes <= limit.bytes
}

// frameOffer describes the next message of a partition, whose record is Loop.currentRecord, and the limits on the frame
// that begins with it.
type frameOffer struct {
	seq     ledger.Sequence
	attempt uint16
	// ledgerAndPullLimit is the most that the cursor and the current PULL allow in the frame. availableCredit is the
	// subscription's available credit.
	ledgerAndPullLimit, availableCredit creditAmount
	// maxOverdraftBatchBytes is the size of the largest batch that may be sent whole although it exceeds the available
	// credit. It is 0 if no batch may.
	maxOverdraftBatchBytes uint64
}

func newFrameOffer(con *consumer, rd *groupReader, p *waitingPull, seq ledger.Sequence, attempt uint16) frameOffer {
	k := &con.credit
	o := frameOffer{
		seq: seq, attempt: attempt,
		ledgerAndPullLimit: creditAmount{1, math.MaxUint64},
		availableCredit:    creditAmount{k.availableMessages, k.availableBytes},
	}
	if seq == rd.cur.Next() {
		o.ledgerAndPullLimit.count = uint32(min(rd.cur.FreshRoom(), protocol.MaxBatchCount))
	} else if rd.group.cursorOptions.ByKey {
		o.ledgerAndPullLimit.count = uint32(rd.cur.FreeRun(
			seq, int(min(k.availableMessages, rd.fairMessageQuota(), maxAdmittedPerCall)),
		))
	}
	if p != nil && p.maxMsgs > 0 {
		o.ledgerAndPullLimit.count = min(o.ledgerAndPullLimit.count, p.maxMsgs-p.sentMsgs)
	}
	if rd.loop.jobs.Marks.HasCancellations() {
		o.endBeforeCancelled(rd)
	}
	if p != nil && p.maxBytes > 0 {
		o.ledgerAndPullLimit.bytes = p.maxBytes - min(p.sentBytes, p.maxBytes)
	}
	if con.sub.PushesWithoutPull && con.workQueue == nil && k.windowMessages >= protocol.MinOverdraftWindow {
		o.maxOverdraftBatchBytes = k.windowBytes
	}
	return o
}

// allowsRecord reports whether the whole record with header h may be added to a frame. sent is what the frame already
// carries. The parameter plain is true if the consumer accepts no compressed records.
func (o *frameOffer) allowsRecord(sent creditAmount, h *batch.Header, plain bool) bool {
	if h.Count == 0 || (plain && h.Codec != batch.None) {
		return false
	}
	total := sent.plus(h.Count, h.RawLen)
	overdraws := h.Count > 1 && uint64(h.RawLen) <= o.maxOverdraftBatchBytes &&
		sent.plus(1, 1).fitsWithin(o.availableCredit)
	return total.fitsWithin(o.ledgerAndPullLimit) && (total.fitsWithin(o.availableCredit) || overdraws)
}

// sendWholeRecords sends stored records unchanged, beginning with d.currentRecord, as far as the offer allows. It sends
// nothing if the first record cannot be sent whole.
func (d *Loop) sendWholeRecords(con *consumer, rd *groupReader, o *frameOffer) (sent creditAmount) {
	hit := &d.currentRecord
	records, length, since := hit.Data, 0, dueMs(&hit.Record)
	for {
		h := logread.BatchHeaderOf(&hit.Record)
		if !o.allowsRecord(sent, &h, con.sub.UncompressedOnly) {
			break
		}
		sent, length = sent.plus(h.Count, h.RawLen), length+hit.Size
		if !hit.Advance() || isDelayedOrRedriven(&hit.Record) || length+hit.Size > maxBatchFrameBytes ||
			!rd.part.IsVisibleRecordAt(&hit.Record, wal.Sequence(o.seq)+wal.Sequence(sent.count)) ||
			con.isHiddenLetter(&hit.Record) {
			break
		}
	}
	if sent.count > 0 {
		d.sendRecords(con, rd, o, sent.count, since, records[:length], hit.MemoryOwner)
	}
	return sent
}

// sendPartialBatch sends d.decodedMessage, which is part of d.currentRecord, and as many following messages of the same
// batch as the offer allows. It encodes them as a new, uncompressed batch.
func (d *Loop) sendPartialBatch(con *consumer, rd *groupReader, o *frameOffer) (sent creditAmount) {
	stored := &d.currentRecord.Record
	if stored.Flags&wal.FlagBatch == 0 {
		d.sendRecords(con, rd, o, 1, dueMs(stored),
			d.currentRecord.Data[:d.currentRecord.Size], d.currentRecord.MemoryOwner)
		return sent.plus(1, d.decodedMessage.Size)
	}
	rec := *stored
	rec.Sequence, rec.ProducerSeq = wal.Sequence(o.seq), d.decodedMessage.ProducerSeq
	d.batchBuilder.Reset()
	for next := rec.Sequence; d.batchBuilder.Add(&d.decodedMessage.Message); {
		sent = sent.plus(1, d.decodedMessage.Size)
		if next++; next > stored.Last() || sent.bytes >= maxBatchFrameBytes ||
			d.batchExpander.ReadMessage(&rd.part.Partition, stored, next, &d.decodedMessage) != nil {
			break
		}
		if total := sent.plus(1, d.decodedMessage.Size); !total.fitsWithin(o.ledgerAndPullLimit) ||
			!total.fitsWithin(o.availableCredit) {
			break
		}
	}
	buf := bytebufferpool.Get()
	defer bytebufferpool.Put(buf)
	// The batch is built where the record's value belongs, so PutRecord only adds the header.
	buf.B = d.batchBuilder.Finish(slices.Grow(buf.B, wal.RecordHeaderLen)[:wal.RecordHeaderLen], batch.None)
	rec.Value = buf.B[wal.RecordHeaderLen:]
	wal.PutRecord(buf.B, &rec)
	d.sendRecords(con, rd, o, sent.count, dueMs(stored), buf.B, nil)
	return sent
}

// sendRecords leases count messages and sends their records in one MSG_BATCH.
func (d *Loop) sendRecords(
	con *consumer, rd *groupReader, o *frameOffer, count uint32, since uint64,
	records []byte, owner logread.MemoryOwner,
) {
	d.sendFrame(con, d.leaseBatch(con, rd, o, count, since, len(records)), records, owner)
}

// leaseBatch leases count messages and returns the header of their MSG_BATCH, whose records take length bytes.
func (d *Loop) leaseBatch(con *consumer, rd *groupReader, o *frameOffer, count uint32, since uint64, length int) []byte {
	m := protocol.MsgBatch{
		SubscriptionID: con.sub.ID, TopicID: uint32(rd.part.topic), Partition: rd.part.id, Sequence: uint64(o.seq),
		Count:      count,
		DeliveryID: d.leaseMessages(rd, o.seq, count, o.attempt, since), Attempt: o.attempt,
		OwnershipEpoch: rd.ownershipEpoch,
	}
	d.frameHeader = m.AppendHeader(d.frameHeader[:0], length)
	return d.frameHeader
}

// dueMs returns when a record's messages become deliverable, in Unix milliseconds.
func dueMs(rec *wal.Record) uint64 { return rec.TimestampMs + uint64(rec.DelayMs) }

func (d *Loop) onAckRanges(r *port.Request) {
	m := &d.ackRangesRequest
	con := d.consumerOrRefuse(r, m.SubscriptionID)
	if con == nil {
		return
	}
	rd := d.readerOrRefuse(r, con, m.TopicID, m.Partition)
	if rd == nil {
		return
	}
	if !rd.authorizeAndSelectConsumer(con) || rd.ownershipEpoch != m.OwnershipEpoch {
		d.respondWithVerdict(r, rd, ledger.StaleOwner, pendingResponse{})
		return
	}
	a, settling := pendingResponse{client: r.Client, requestID: r.Req, op: r.Op, con: con}, 0
	for _, run := range m.Runs {
		first := ledger.Sequence(run.Sequence)
		acked := rd.cur.AckRun(first, int(run.Count), ledger.DeliveryID(run.DeliveryID), m.OwnershipEpoch)
		a.notInFlightCount += run.Count - uint32(acked)
		settling += acked
		if s := &rd.latencySample; acked > 0 && s.seq >= first && s.seq-first < ledger.Sequence(run.Count) {
			a.latencySampleSinceMs, *s = s.deliverableAtMs, latencySample{}
		}
	}
	if settling > 0 {
		rd.loop.ledger.wait.ackedCount += settling
		rd.loop.ledger.respondAfterCommit(a)
	} else {
		d.respondNow(&a, 0, "")
	}
}
