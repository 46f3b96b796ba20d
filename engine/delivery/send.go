package delivery

import (
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// consumerTurnBytes is how much is sent to one consumer before the next one is served.
	consumerTurnBytes = 512 << 10
	// loopTurnBytes is how much is sent before the loop looks at its inbox again.
	loopTurnBytes = 4 << 20
	// partitionTurnBytes is how much one partition sends before the consumer's next one does.
	partitionTurnBytes = 64 << 10
	// crossLoopTurnBytes replaces partitionTurnBytes if the consumer's next partition belongs to another loop. It is
	// larger because passing the consumer on may require waking that loop's thread.
	crossLoopTurnBytes = 256 << 10
	// unsentMessageBudgetBytes is charged to the turn's byte budget for a message that is examined but not sent, so
	// that a long series of those ends the turn too.
	unsentMessageBudgetBytes = 256
	// sendBufferBytes is the size of the buffers in which small frames are collected.
	sendBufferBytes = 64 << 10
	// maxCopiedPushBytes is the size up to which collected frames are copied to the connection. Above it, the
	// connection takes over the whole sendBuffer, which would waste memory for a few small frames.
	maxCopiedPushBytes = 4 << 10
)

// sendBuffer holds encoded frames until the connection has sent them.
type sendBuffer struct{ frames []byte }

var sendBufferPool = sync.Pool{New: func() any { return &sendBuffer{make([]byte, 0, sendBufferBytes)} }}

// Release gives the buffer back to the pool.
func (s *sendBuffer) Release() {
	if cap(s.frames) <= 2*maxBatchFrameBytes {
		s.frames = s.frames[:0]
		sendBufferPool.Put(s)
	}
}

// stopReason is why no more messages are sent to a consumer.
type stopReason uint8

const (
	stopNone                stopReason = iota
	stopNothingToSend                  // nothing is deliverable
	stopAwaitsDiskRead                 // the next messages are being read from disk
	stopNoCredit                       // the available credit is used up, or too small for every next message
	stopTooLittleByteCredit            // the credit in bytes is too small for one partition's next message
	stopOversize                       // each waiting partition's next message exceeds the whole credit window
	stopPullLimit                      // the PULL has all it asked for
	stopTurnEnded                      // the turn's byte budget is used up, or other consumers are next
	stopOtherLoop                      // the next partition belongs to another loop
	stopCongested                      // the connection has too much unsent data
	stopSuspectNeedsIdle               // the next message is a suspect, and the consumer holds other messages
	stopQueueLimit                     // a limit of the work queue allows no delivery now
)

// serveConsumers serves at most as many consumers as are queued, until the loop has sent loopTurnBytes. Topics take
// turns.
func (d *Loop) serveConsumers() {
	sent := 0
	for n := d.sendQueue.Len(); n > 0 && sent < loopTurnBytes; n-- {
		con, _ := d.sendQueue.Pop()
		con.mu.Lock()
		con.inSendQueue = false
		cost := 0
		if con.acceptsMessages() {
			cost = d.serveConsumer(con)
		}
		con.mu.Unlock()
		d.sendQueue.Charge(con.topic, cost)
		sent += cost
		if con.workQueue != nil {
			d.wakeNextMember(con.workQueue)
		}
	}
	if sent >= bulkSendMinBytes {
		d.service.bulkSendUntil.Store(int64(d.monotonicNow + bulkSendDuration))
	}
}

// serveConsumer sends what a consumer may get now and responds to the PULLs that are complete. It returns the cost to
// the turn's budget.
func (d *Loop) serveConsumer(con *consumer) int {
	budget := consumerTurnBytes
	for {
		p := con.waitingPulls[0]
		if p == nil && !con.sub.PushesWithoutPull {
			break
		}
		why, big := d.sendAvailable(con, p, &budget)
		if p != nil && d.maybeFinishPull(p, why, big) {
			continue
		}
		switch why {
		case stopOversize:
			d.pushOversizeError(con, big)
		case stopCongested:
			con.congested = true
		case stopTurnEnded, stopOtherLoop:
			d.enqueueConsumer(con)
		case stopNone, stopNothingToSend, stopAwaitsDiskRead,
			stopNoCredit, stopTooLittleByteCredit, stopPullLimit, stopSuspectNeedsIdle, stopQueueLimit:
		}
		break
	}
	d.pushBufferedFrames(con)
	return consumerTurnBytes - budget
}

// maybeFinishPull responds to a PULL if it is complete, and reports whether it did. The parameter why is the reason
// that sendAvailable returned. With stopOversize, the parameter big is the reader whose message is too large.
func (d *Loop) maybeFinishPull(p *waitingPull, why stopReason, big *groupReader) bool {
	some := p.sentMsgs > 0
	enough := some && p.sentBytes >= p.minBytes
	late := p.deadlinePassed || (p.extendedForDiskRead && some)
	if !some && p.deadlinePassed && (why == stopNothingToSend || why == stopAwaitsDiskRead) {
		if fault := p.con.firstReadFaultText(); fault != "" {
			d.finishPull(p, protocol.CodeInternal, fault)
			return true
		}
	}
	switch why {
	case stopPullLimit:
	case stopNoCredit:
		if !some {
			d.finishPull(p, protocol.CodeNoCredit, "")
			return true
		}
	case stopOversize:
		if !some {
			d.finishPull(p, protocol.CodeMessageExceedsCredit, d.oversizeText(big))
			return true
		}
	case stopNothingToSend:
		if !enough && !late && !p.interrupted {
			return false
		}
	case stopAwaitsDiskRead:
		if !enough && !p.interrupted && !(late && some) {
			if !p.deadlinePassed {
				return false
			}
			// Extend the PULL until the disk read returns. Otherwise a client that pulls old messages without waiting
			// would never get any.
			if p.diskDeadline > d.monotonicNow {
				p.deadlinePassed, p.extendedForDiskRead, p.deadline = false, true, p.diskDeadline
				d.pullTimers.add(p)
				return false
			}
		}
	case stopTurnEnded:
		if !p.interrupted || !some {
			return false
		}
	case stopCongested:
		if !p.interrupted && !late {
			return false
		}
	case stopNone, stopTooLittleByteCredit, stopOtherLoop, stopSuspectNeedsIdle, stopQueueLimit:
		return false
	}
	d.finishPull(p, 0, "")
	return true
}

// sendAvailable sends messages from the consumer's partitions in rotation, and returns why it stopped. With
// stopOversize it also returns the partition whose next message is larger than the window.
func (d *Loop) sendAvailable(con *consumer, p *waitingPull, budget *int) (why stopReason, big *groupReader) {
	if con.workQueue != nil {
		return d.sendFromWorkQueue(con, p, budget), nil
	}
	for {
		if con.holdsSuspect || con.suspectScheduler.hasReadySuspects.Load() {
			if why := d.sendSuspects(con, p, budget); why == stopSuspectNeedsIdle {
				return stopNothingToSend, nil
			} else if why != stopNone {
				return why, nil
			}
		}
		if con.readyReaders.length == 0 {
			break
		}
		if d.pushAndCheckCongested(con) {
			return stopCongested, nil
		}
		if d.reserveCreditForStarved(con) {
			return stopNoCredit, nil
		}
		if con.readyReaders.head.loop != d {
			return stopOtherLoop, nil
		}
		rd := con.readyReaders.pop()
		why := d.sendFromPartition(con, rd, p, math.MaxUint32, budget)
		con.suspectScheduler.setSuspectReady(rd, rd.hasDueSuspect())
		switch why {
		case stopNothingToSend:
			con.noteReaderServed(rd, 0)
		case stopAwaitsDiskRead:
			if rd.readFaultText != "" {
				con.noteReaderServed(rd, 0) // do not reserve credit for an unreadable partition
			}
			con.setAwaitsDiskRead(rd, rd.readFaultText == "")
		case stopTooLittleByteCredit:
			con.waitForCredit(rd, uint64(d.decodedMessage.Size))
			if *budget <= 0 {
				return stopTurnEnded, nil
			}
		case stopNoCredit, stopPullLimit, stopTurnEnded:
			con.pushReady(rd)
			return why, nil
		case stopNone, stopOversize, stopCongested, stopOtherLoop, stopSuspectNeedsIdle, stopQueueLimit:
			con.pushReady(rd)
		}
	}
	switch {
	case p != nil && con.loadingReaderCount > 0:
		return stopAwaitsDiskRead, nil // the read may bring a message that fits the credit
	case len(con.creditWaiters) > 0 && con.creditWaiters[0].neededBytes > con.credit.windowBytes:
		if con.creditWaiters[0].loop != d {
			return stopOtherLoop, nil
		}
		return stopOversize, con.creditWaiters[0]
	case len(con.creditWaiters) > 0:
		return stopNoCredit, nil
	default:
		return stopNothingToSend, nil
	}
}

// chargeAndCheckPullDone accounts for messages that were sent, and reports whether the PULL has all that it asked for.
func (con *consumer) chargeAndCheckPullDone(
	rd *groupReader, p *waitingPull, sent creditAmount, budget *int,
) (complete bool) {
	con.credit.charge(sent)
	con.lastMessageWasSuspect = false
	con.heldLeaseCount.Add(int32(sent.count))
	con.noteReaderServed(rd, sent.bytes)
	*budget -= int(sent.bytes) + int(sent.count)*protocol.MsgFrameLen(0, 0)
	if p == nil {
		return false
	}
	p.sentMsgs += sent.count
	p.sentBytes += sent.bytes
	return p.sentMsgs == p.maxMsgs
}

// deferMessage makes the cursor hold the delayed message seq until it is due. The parameter left is its remaining
// delay. It reports false if the cursor can hold no more delayed messages, which stops the partition for now.
func (d *Loop) deferMessage(rd *groupReader, seq ledger.Sequence, left time.Duration) bool {
	if rd.cur.MayDefer(seq) {
		rd.cur.Defer(
			seq, ledger.DeliveryID(d.deliveryIDIssuer.take(1)),
			d.delayScheduler.correctWallClockRounding(left), d.leaseNow, d.wallMs,
		)
		return true
	}
	d.warnTooManyDelayed(rd)
	// Wake the reader later even if the cursor stays full. The message may become due first.
	d.delayScheduler.wakeAfter(rd, min(left, maxSpanWait))
	d.releaseReadBuffers(rd)
	return false
}

// releaseReadBuffers releases the chunks that a reader needs only while it has something to deliver.
func (d *Loop) releaseReadBuffers(rd *groupReader) {
	if rd.reads == nil {
		return
	}
	if !rd.inReadersWithSuspects {
		rd.reads.prefetcher.ReleaseRetryChunk()
	}
	finished := logread.AllSequences
	if ledger.WaitlistOf(rd.cur).HoldsBackAdmitted() {
		finished = wal.Sequence(rd.cur.Floor())
	}
	rd.reads.prefetcher.ReleaseKept(finished)
	rd.reads.prefetcher.ReleaseBefore(wal.Sequence(rd.cur.Next()))
}

func (d *Loop) warnTooManyDelayed(rd *groupReader) {
	warnings := rd.ensureWarnings()
	if warnings.delayWarnedAt != 0 && d.monotonicNow-warnings.delayWarnedAt < delayWarningInterval {
		return
	}
	warnings.delayWarnedAt = d.monotonicNow
	d.log.Warn("delayed-message limit reached; the group gets no new messages from this partition until some are due",
		logevent.DelayLimitReached.Attr(),
		slog.Int("group", int(rd.cur.Key().Group)), slog.Int("topic", int(rd.part.topic)), slog.Int("partition",
			int(rd.part.id)), slog.Uint64("delayed", rd.cur.Stats().Deferred))
}

// delayWarningInterval is the minimum time between a reader's warnings about too many delayed messages.
const delayWarningInterval = time.Minute

// remainingDelay returns how much longer message seq, whose record is d.currentRecord.Record, must wait. One
// millisecond is added to the record's delay, because its timestamp was rounded down. The result never exceeds that
// extended delay, even if the wall clock was set back since the message was stored.
func (d *Loop) remainingDelay(rd *groupReader, seq ledger.Sequence) time.Duration {
	if d.currentRecord.Record.DelayMs == 0 || !rd.cur.Deferrable(seq) || (mutant.Is("fired-early") && seq < rd.cur.Next()) {
		return 0
	}
	delay := uint64(d.currentRecord.Record.DelayMs) + 1
	due := d.currentRecord.Record.TimestampMs + delay
	if due <= d.wallMs {
		return 0
	}
	return time.Duration(min(due-d.wallMs, delay)) * time.Millisecond
}

// sendNextFrame sends one frame that begins with message seq, whose record is d.currentRecord. The parameter most
// limits the number of messages in the frame. If no frame can be sent, it returns the reason.
func (d *Loop) sendNextFrame(
	con *consumer, rd *groupReader, p *waitingPull, seq ledger.Sequence, attempt uint16, most uint32,
) (creditAmount, stopReason) {
	var o frameOffer
	if con.sub.AcceptsBatches {
		o = newFrameOffer(con, rd, p, seq, attempt)
		o.ledgerAndPullLimit.count = min(
			o.ledgerAndPullLimit.count, most, rd.group.messagesNeedingNoAgeCheck(&d.currentRecord.Record, seq),
		)
		if rd.group.filter != nil {
			d.limitToMatchingTags(rd, &o)
		}
		switch hit := &d.currentRecord; {
		case ledgerSeq(hit.Record.Sequence) != seq:
		case hit.Size > port.LargeOutput && hit.Record.Count() > 1 &&
			port.ShrinkOutput(con.sub.Client, hit.Size) < hit.Size:
			// Memory for output is scarce, so this batch is sent in parts.
		case !port.AdmitsOutput(con.sub.Client, hit.Size):
			return creditAmount{}, stopCongested
		default:
			if sent := d.sendWholeRecords(con, rd, &o); sent.count > 0 {
				return sent, stopNone
			}
		}
		if o.maxOverdraftBatchBytes > 0 && o.availableCredit.bytes == 0 && d.currentRecord.Record.Count() > 1 {
			// Wait for just one byte of credit, because this batch is allowed to exceed the credit. This avoids
			// decompressing the batch to find the message's real size.
			d.decodedMessage.Size = 1
			return creditAmount{}, stopTooLittleByteCredit
		}
	}
	if err := d.batchExpander.ReadMessage(
		&rd.part.Partition, &d.currentRecord.Record, wal.Sequence(seq), &d.decodedMessage,
	); err != nil {
		d.reportUnreadable(rd, wal.Sequence(seq), err)
		return creditAmount{}, stopAwaitsDiskRead
	}
	if !con.sub.AcceptsBatches {
		d.decodedMessage.Size = len(d.decodedMessage.Key) + len(d.decodedMessage.Value)
	}
	switch size := uint64(d.decodedMessage.Size); {
	case size > con.credit.availableBytes && !con.mayExceedByteWindow():
		return creditAmount{}, stopTooLittleByteCredit
	case p != nil && p.sentMsgs > 0 && p.maxBytes > 0 && p.sentBytes+size > p.maxBytes:
		return creditAmount{}, stopPullLimit
	case !port.AdmitsOutput(con.sub.Client, d.decodedMessage.Size):
		return creditAmount{}, stopCongested
	case con.sub.AcceptsBatches:
		return d.sendPartialBatch(con, rd, &o), stopNone
	default:
		d.sendMsg(con, rd, seq, attempt)
		return creditAmount{1, size}, stopNone
	}
}

// leaseMessages leases count messages, beginning with first, and returns the delivery id of the first. The parameter
// since is when the first message became deliverable, in Unix milliseconds.
func (d *Loop) leaseMessages(rd *groupReader, first ledger.Sequence, count uint32, attempt uint16, since uint64) uint64 {
	// Only committed messages may be delivered. Redeliveries are exempt from the check, because the ledger may still
	// list messages that the partition has lost through damage.
	if last := first + ledger.Sequence(count) - 1; last > rd.cur.Last() && first >= rd.cur.Next() {
		invariant.Fail("delivery.only_committed_messages", "cursor", rd.cur.Key(), "sequence", last,
			"committed", rd.cur.Last())
	}
	d.deliveryLatencyMeter.onSent(rd.part.topic, rd.part.id, wal.Sequence(first), count)
	id := d.deliveryIDIssuer.take(count)
	rd.cur.TakeRun(first, int(count), ledger.DeliveryID(id), d.leaseNow)
	if rd.latencySample.seq == 0 && attempt == 1 {
		rd.latencySample = latencySample{seq: first, deliverableAtMs: since}
	}
	return id
}

// sendMsg sends d.decodedMessage as a version 1 MSG, which has no properties.
func (d *Loop) sendMsg(con *consumer, rd *groupReader, seq ledger.Sequence, attempt uint16) {
	m, rec, owner := &d.outgoingMsg, &d.currentRecord.Record, d.currentRecord.MemoryOwner
	m.SubscriptionID, m.TopicID, m.Partition = con.sub.ID, rd.part.topic, rd.part.id
	m.Sequence, m.DeliveryID, m.Attempt, m.OwnershipEpoch = uint64(seq), d.leaseMessages(rd, seq, 1, attempt,
		dueMs(rec)), attempt, rd.ownershipEpoch
	m.ProducerID, m.ProducerSeq, m.Key = rec.ProducerID, d.decodedMessage.ProducerSeq, d.decodedMessage.Key
	m.Flags = 0
	if rec.Flags&wal.FlagRedriven != 0 {
		m.Flags = protocol.MsgFlagRedriven
	}
	if !d.decodedMessage.AliasesRecord {
		owner = nil
	}
	d.frameHeader = m.AppendHeader(d.frameHeader[:0], len(d.decodedMessage.Value))
	d.sendFrame(con, d.frameHeader, d.decodedMessage.Value, owner)
}

// sendFrame queues a frame that consists of head and body. A large body is sent without a copy if the parameter owner
// can keep its memory alive. Everything else is copied.
func (d *Loop) sendFrame(con *consumer, head, body []byte, owner logread.MemoryOwner) {
	if owner != nil && len(body) >= port.ZeroCopyMin {
		d.pushBufferedFrames(con)
		owner.Retain()
		con.sub.Client.PushValue(head, body, owner)
		d.flushLater(con.sub.Client)
		return
	}
	if d.bufferedFrames != nil && len(d.bufferedFrames.frames)+len(head)+len(body) > sendBufferBytes {
		d.pushBufferedFrames(con)
	}
	if d.bufferedFrames == nil {
		d.bufferedFrames = sendBufferPool.Get().(*sendBuffer)
	}
	d.bufferedFrames.frames = append(append(d.bufferedFrames.frames, head...), body...)
}

// pushAndCheckCongested reports whether the consumer's connection has too much unsent data. If the loop's buffered
// frames would take the connection over the limit, they are pushed to it first. The connection calls
// Loop.OnClientWritable later only if its own unsent data has exceeded port.OutboundPause.
func (d *Loop) pushAndCheckCongested(con *consumer) bool {
	client := con.sub.Client
	if d.bufferedFrames != nil && client.Outstanding()+len(d.bufferedFrames.frames) > port.OutboundPause {
		d.pushBufferedFrames(con)
	}
	return client.Outstanding() > port.OutboundPause
}

// pushBufferedFrames hands the frames in d.bufferedFrames to the consumer's connection.
func (d *Loop) pushBufferedFrames(con *consumer) {
	if d.bufferedFrames == nil || len(d.bufferedFrames.frames) == 0 {
		return
	}
	client := con.sub.Client
	if len(d.bufferedFrames.frames) <= maxCopiedPushBytes {
		client.Push(d.bufferedFrames.frames)
		d.bufferedFrames.frames = d.bufferedFrames.frames[:0]
	} else {
		client.PushOwned(d.bufferedFrames.frames, d.bufferedFrames)
		d.bufferedFrames = nil
	}
	d.flushLater(client)
}

// oversizeMessageSeq returns the sequence of the message for which the reader waits in its owner's creditWaiters. The
// second result is false if the reader no longer has anything to deliver.
func (rd *groupReader) oversizeMessageSeq() (ledger.Sequence, bool) {
	_, _, ok := rd.cur.Peek(rd.loop.leaseNow)
	return rd.lastUnsentSeq, ok || rd.hasDueSuspect()
}

// pushOversizeError notifies a streaming consumer that the partition's next message exceeds its whole credit window. It
// does so once for each message and credit window.
func (d *Loop) pushOversizeError(con *consumer, rd *groupReader) {
	seq, ok := rd.oversizeMessageSeq()
	if !ok || !con.sub.PushesWithoutPull {
		return
	}
	warnings := rd.ensureWarnings()
	if warnings.oversizeSeq == wal.Sequence(seq) && warnings.windowResetsAtOversize == con.credit.windowResetCount {
		return
	}
	warnings.oversizeSeq, warnings.windowResetsAtOversize = wal.Sequence(seq), con.credit.windowResetCount
	d.pushErr(con, protocol.CodeMessageExceedsCredit, d.oversizeText(rd))
}

// pushErr sends a streaming consumer an ERR that explains why deliveries have stopped.
func (d *Loop) pushErr(con *consumer, code protocol.ErrorCode, text string) {
	d.pushBufferedFrames(con)
	d.responseBuffer = protocol.AppendErr(d.responseBuffer[:0], code, protocol.OpMsg, text)
	con.sub.Client.Push(d.responseBuffer)
	d.flushLater(con.sub.Client)
}

// oversizeText returns the error text for a reader whose next message is larger than the whole credit window.
func (d *Loop) oversizeText(rd *groupReader) string {
	seq, ok := rd.oversizeMessageSeq()
	if !ok {
		return ""
	}
	return fmt.Sprintf("topic %d partition %d sequence %d has %d bytes, more than the whole credit window: raise credit_bytes", rd.part.topic, rd.part.id, seq, rd.neededBytes)
}
