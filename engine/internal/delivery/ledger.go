package delivery

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxLedgerRecordsInFlight is how many ledger records of a journal may be proposed and not committed. Events that
	// occur meanwhile accumulate for the next record, so records grow with the load.
	maxLedgerRecordsInFlight = 2
	// proposeRetryDelay is the wait before a record that the journal has refused is proposed again.
	proposeRetryDelay = 10 * time.Millisecond
	// Deliveries are normally written to the ledger in the same record as the next ACK or NACK. They get a record of
	// their own only after deliveryLedgerRecordDelay, or once maxUnrecordedDeliveryRanges ranges of consecutive
	// sequences have accumulated. No client waits for that record, and an extra round would delay the publishes and
	// ACKs that follow.
	deliveryLedgerRecordDelay   = 20 * time.Millisecond
	maxUnrecordedDeliveryRanges = 128
	// A cursor checkpoint is written when this many bytes or records have been applied since the last one. A large
	// checkpoint is written less often, so that it costs no more than the replay that it saves; see checkpointDue.
	checkpointIntervalBytes   = 16 << 20
	checkpointIntervalRecords = 1 << 16
	// A checkpoint is also written once checkpointIntervalSpanMsgs delayed messages have been added to spans
	// (ledger.Span) since the last one.
	checkpointIntervalSpanMsgs = 1 << 21
	// checkpointBytesPerRecord is how many bytes of checkpoint are considered to cost as much as replaying one record.
	checkpointBytesPerRecord = 256
	// The memory for the next checkpoint is allocated when prepareCheckpointPercent percent of the checkpoint interval
	// has passed.
	prepareCheckpointPercent = 90
)

// ledgerLog connects the ledger state machine of one journal's partitions to that journal: it tracks the proposed
// records and the responses that wait for them.
type ledgerLog struct {
	journal      int
	stateMachine *ledger.Book
	effects      ledger.Effects
	// fatalErr is set once the ledger cannot be trusted, for example because a committed record could not be applied.
	fatalErr              error
	journalCopyInProgress bool // the journal is being copied from another node; see Service.BeginJournalCopy

	recordToPropose []byte // the record that is being proposed
	awaitsRetry     bool   // the journal has refused recordToPropose, which is proposed again at retryAt
	refusalLogged   bool   // the refusal of recordToPropose has been logged
	retryAt         time.Duration
	lastProposalID  uint64
	// ignoresInFlightLimit lifts maxLedgerRecordsInFlight during Service.SaveLeasesAtFence.
	ignoresInFlightLimit bool
	// postponedUntil is when the queued events must be proposed, or 0 if they are not being postponed.
	postponedUntil time.Duration
	ackDelay       ackDelay
	// clientAwaitsResponse is set if a client may be blocked on the response to a queued event. lastRecordDeferrable is
	// set if the journal may hold back the latest record until it flushes a publish anyway.
	clientAwaitsResponse, lastRecordDeferrable bool
	// pendingResponses wait for their ledger records to commit, in the order of their events. The responses that belong
	// to proposedRecords come first, and each of those records knows how many it has. unproposedResponseCount counts
	// the remaining responses, whose events are not in a record yet.
	pendingResponses        container.Deque[pendingResponse]
	proposedRecords         container.Deque[proposedRecord]
	unproposedResponseCount int

	lastAppliedSeq         wal.Sequence // the last record applied
	bytesSinceCheckpoint   int
	recordsSinceCheckpoint int
	lastSnapshotBytes      int
	lastPackedBytes        int // the part of lastSnapshotBytes that is in ledger.PackedTable rows
	checkpointBuffer       checkpointBuffer
	// unsavedCheckpointSeq is the ledger position of a checkpoint that a background goroutine is still assembling, or 0
	// if there is none.
	unsavedCheckpointSeq wal.Sequence
	serviceClosing       bool // the service is closing, so the loop takes no further turn
}

// proposedRecord is a ledger record that is proposed and not yet committed.
type proposedRecord struct {
	id            uint64
	responseCount int
}

// pendingResponse is the response to an ACK or NACK, which is sent when its record has committed.
type pendingResponse struct {
	client           Client
	requestID        uint64
	op               protocol.Op
	notInFlightCount uint32        // for ACK_RANGES: how many of its messages were not in flight
	con              *consumer     // for ACK_RANGES: the consumer that sent it
	proposeBy        time.Duration // the latest time at which to propose its record; see ackDelay
	// latencySampleSinceMs is when the acknowledged message became deliverable, if its latency is being sampled, and
	// otherwise 0.
	latencySampleSinceMs uint64
	nackedReader         *groupReader    // for a NACK: the reader of the failed message
	nackedSeq            ledger.Sequence // for a NACK: the sequence of the failed message
	// onOutcome, if set, is called with the outcome, and no response is sent to a client. A non-nil error is a
	// *port.Refusal.
	onOutcome func(error)
}

func newLedgerLog(journal int, seed uint64, room *ledger.Room) *ledgerLog {
	return &ledgerLog{journal: journal, stateMachine: ledger.NewBook(rand.NewPCG(seed, uint64(journal)), room)}
}

// respondAfterCommit queues a response that is sent when all events queued so far have committed.
func (l *ledgerLog) respondAfterCommit(a pendingResponse) {
	l.pendingResponses.Push(a)
	if l.unproposedResponseCount == 0 || a.proposeBy < l.ackDelay.earliestDeadline {
		l.ackDelay.earliestDeadline = a.proposeBy
	}
	l.unproposedResponseCount++
	// A client that blocks until its confirmation arrives sends a plain ACK, never ACK_RANGES.
	l.clientAwaitsResponse = l.clientAwaitsResponse || a.op != protocol.OpAckRanges
}

// proposeLedgerRecords encodes the queued events and proposes them to the journal, unless they may wait.
func (d *Loop) proposeLedgerRecords(l *ledgerLog) {
	for l.fatalErr == nil && l.mayPropose() {
		if !l.awaitsRetry {
			if l.maybePostpone(d.leaseNow) {
				return
			}
			deferrable := l.canWaitForPublishFlush()
			l.recordToPropose = l.stateMachine.AppendRecord(l.recordToPropose[:0], d.wallMs)
			l.clientAwaitsResponse = l.clientAwaitsResponse && l.stateMachine.Pending()
			if len(l.recordToPropose) == 0 {
				d.respondWithoutRecord(l)
				return
			}
			l.lastRecordDeferrable = deferrable
			l.ackDelay.onProposed(d.leaseNow)
		}
		l.awaitsRetry = false
		if l.retryAt > d.leaseNow {
			l.awaitsRetry = true
			return
		}
		d.unflushedJournals.ownIsUnflushed = true
		if err := l.submitRecord(d.service.cfg.Journals); err != nil {
			// The ledger no longer queues these events, so recordToPropose must be kept and retried.
			// Service.OnJournalsFailed handles a permanent failure of the journal.
			if !l.refusalLogged {
				d.log.Warn("the journal refused a ledger record; retrying", logevent.LedgerWriteRefused.Attr(),
					slog.Int("journal", l.journal), slog.Any("err", err))
			}
			l.awaitsRetry, l.refusalLogged, l.retryAt = true, true, d.leaseNow+proposeRetryDelay
			return
		}
		l.refusalLogged = false
		l.lastProposalID++
		p := proposedRecord{id: l.lastProposalID}
		// If the events need several records, the responses wait for the last one.
		if !l.stateMachine.Pending() {
			p.responseCount, l.unproposedResponseCount = l.unproposedResponseCount, 0
		}
		l.proposedRecords.Push(p)
	}
}

// canWaitForPublishFlush reports whether the queued events may wait to share the flush of a publish.
func (l *ledgerLog) canWaitForPublishFlush() bool {
	return !l.clientAwaitsResponse && l.stateMachine.Deferrable()
}

// mayPropose reports whether another ledger record may be proposed. One urgent record is allowed beyond
// maxLedgerRecordsInFlight if the previous record was deferrable, because the journal may be holding that record back.
func (l *ledgerLog) mayPropose() bool {
	n := l.proposedRecords.Len()
	return n < maxLedgerRecordsInFlight || l.ignoresInFlightLimit ||
		(n == maxLedgerRecordsInFlight && l.lastRecordDeferrable &&
			l.stateMachine.Pending() && !l.canWaitForPublishFlush())
}

// submitRecord hands recordToPropose to the journal.
func (l *ledgerLog) submitRecord(log port.Log) error {
	if deferring, ok := log.(port.DeferringLog); ok && l.lastRecordDeferrable {
		return deferring.ProposeDeferrable(l.journal, l.lastProposalID+1, l.recordToPropose)
	}
	return log.ProposeLedger(l.journal, l.lastProposalID+1, l.recordToPropose)
}

// respondWithoutRecord handles the responses that have no ledger record to wait for, because a cursor reset has
// discarded their queued events. It sends them at once if no record is in flight. Otherwise they follow the newest
// proposed record, which keeps all responses in order.
func (d *Loop) respondWithoutRecord(l *ledgerLog) {
	if l.proposedRecords.Len() > 0 {
		l.proposedRecords.Back().responseCount += l.unproposedResponseCount
	} else {
		if l.unproposedResponseCount != l.pendingResponses.Len() {
			invariant.Fail("delivery.responses_accounted_for", "journal", l.journal,
				"withdrawn", l.unproposedResponseCount, "waiting", l.pendingResponses.Len())
		}
		d.respondToOldest(l, l.unproposedResponseCount, 0)
	}
	l.unproposedResponseCount = 0
}

// maybePostpone reports whether the queued events should wait to share a record with later ones, and sets
// postponedUntil; see deliveryLedgerRecordDelay and ackDelay.
func (l *ledgerLog) maybePostpone(now time.Duration) bool {
	until := cmp.Or(l.postponedUntil, now+deliveryLedgerRecordDelay)
	if l.unproposedResponseCount > 0 {
		until = min(until, l.ackDelay.earliestDeadline)
	}
	l.postponedUntil = 0
	if now < until && l.stateMachine.Pending() &&
		((l.unproposedResponseCount == 0 && l.stateMachine.OnlyDelivers(maxUnrecordedDeliveryRanges)) ||
			(l.unproposedResponseCount > 0 && l.unproposedResponseCount < maxDelayedAckRequests &&
				l.canWaitForPublishFlush())) {
		l.postponedUntil = until
	}
	return l.postponedUntil != 0
}

// applyLedgerEntries applies the ledger records of a committed round and sends the responses that waited for them.
func (d *Loop) applyLedgerEntries(r *wal.Round) {
	l := d.ledger
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Ledger {
			continue
		}
		var rec wal.Record
		for data := r.Data(e); len(data) > 0; {
			data = data[wal.PeekRecord(data, &rec):]
			d.applyLedgerRecord(l, &rec)
		}
		if d.service.hostAwaitsLedgerCommit {
			d.host.RequestPause()
		}
	}
}

func (d *Loop) applyLedgerRecord(l *ledgerLog, rec *wal.Record) {
	if l.fatalErr != nil {
		return
	}
	l.lastAppliedSeq = rec.Sequence
	l.recordsSinceCheckpoint++
	l.bytesSinceCheckpoint += len(rec.Value)
	if l.checkpointIntervalReached(prepareCheckpointPercent) {
		l.checkpointBuffer.prepare(l.lastUnpackedSnapshotBytes())
	}
	if err := l.stateMachine.Apply(rec.Value, d.leaseNow, &l.effects); err != nil {
		d.failLedger(l, fmt.Errorf("ledger record %d of journal %d: %w", rec.Sequence, l.journal, err))
		return
	}
	d.applyLedgerEffects(l)
	// The record's ProducerSeq carries its proposal id. Cursor records and table writes take their ids from the same
	// counter, so an id identifies one or the other.
	if l.proposedRecords.Len() > 0 && l.proposedRecords.Front().id == rec.ProducerSeq {
		n := l.proposedRecords.Pop().responseCount
		if n > l.pendingResponses.Len()-l.unproposedResponseCount {
			invariant.Fail("delivery.ack_ok_after_commit", "journal", l.journal, "record", rec.Sequence, "responses", n,
				"proposed", l.pendingResponses.Len()-l.unproposedResponseCount)
		}
		d.respondToOldest(l, n, 0)
	} else if len(d.tableWriter.proposedWrites) > 0 {
		d.tableWriter.onCommitted(rec.ProducerSeq)
	}
}

// failLedger stops delivery on a journal's partitions, because continuing could confirm ACKs that the ledger does not
// hold.
func (d *Loop) failLedger(l *ledgerLog, err error) {
	l.fatalErr = err
	d.host.ReportFailure("the delivery ledger is inconsistent and delivery has stopped on its partitions: see the log and restart the broker")
	d.log.Error("the delivery ledger is inconsistent; delivery has stopped on its partitions. Keep the files, restart the broker and report a bug",
		logevent.LedgerInconsistent.Attr(), slog.Any("err", err))
	d.respondToOldest(l, l.pendingResponses.Len(), protocol.CodeInternal)
	l.unproposedResponseCount, l.postponedUntil = 0, 0
	d.tableWriter.notifyStalled(protocol.CodeInternal, "")
}

// respondToOldest sends the n oldest pending responses with code, where 0 is OK.
func (d *Loop) respondToOldest(l *ledgerLog, n int, code protocol.ErrorCode) {
	for range n {
		a := l.pendingResponses.Pop()
		switch {
		case code == 0 && a.nackedReader != nil:
			d.respondToNack(&a)
			continue
		case code == 0 && a.con != nil:
			d.responseBuffer = (&protocol.AckRangesResult{Unknown: a.notInFlightCount}).AppendOK(d.responseBuffer[:0])
			d.piggybackQueue.respond(a.con, a.client, a.requestID, d.responseBuffer, d.monotonicNow)
		default:
			d.respondNow(&a, code, "")
		}
		if a.latencySampleSinceMs != 0 && code == 0 {
			d.publishToAckLatency.record(d.wallMs, a.latencySampleSinceMs)
		}
	}
}

// applyLedgerEffects wakes the cursors that the ledger reports as ready, and passes failed messages to the dead-letter
// writer.
func (d *Loop) applyLedgerEffects(l *ledgerLog) {
	for _, cur := range l.effects.Ready {
		if rd := d.service.groups.readerOf(cur.Key()); rd != nil {
			rd.adoptParcels()
			d.wakeReader(rd)
		}
	}
	d.deadLetterFailedMessages(&l.effects)
	l.effects.Reset()
}

// checkpointDue reports whether it is time for a checkpoint. It bounds what recovery has to replay: about
// checkpointIntervalBytes, or the size of the last checkpoint if that is larger.
func (l *ledgerLog) checkpointDue() bool { return l.checkpointIntervalReached(100) }

// checkpointIntervalReached reports whether the given percentage of the interval between two checkpoints has been used
// up, measured in bytes, in records or in messages added to spans.
func (l *ledgerLog) checkpointIntervalReached(percent int) bool {
	last := l.lastSnapshotBytes
	return 100*l.bytesSinceCheckpoint >= percent*max(checkpointIntervalBytes, last) ||
		100*l.recordsSinceCheckpoint >= percent*max(checkpointIntervalRecords, last/checkpointBytesPerRecord) ||
		100*l.stateMachine.ScheduledSinceSnapshot() >= percent*max(checkpointIntervalSpanMsgs, last)
}
