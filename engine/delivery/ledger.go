package delivery

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxLedgerRecordsInFlight is how many ledger records of a journal may be proposed and not committed. Events that
	// occur meanwhile accumulate for the next record, so records grow with the load. See mayPropose for exceptions.
	maxLedgerRecordsInFlight = 2
	// maxHeldLedgerRecords is how many records may wait for a publish that is not imminent.
	maxHeldLedgerRecords = 1024
	// proposeRetryDelay is the wait before a record that the journal has refused is proposed again.
	proposeRetryDelay = 10 * time.Millisecond
	// Deliveries are normally written to the ledger in the same record as the next ACK or NACK. They get a record of
	// their own only after maxLedgerWait, or once maxUnrecordedDeliveryRanges ranges of consecutive sequences have
	// accumulated.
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
	wait                 ledgerWait
	// pendingResponses wait for their ledger records to commit, in the order of their events. The responses that belong
	// to proposedRecords come first, and each of those records knows how many it has. unproposedResponseCount counts
	// the remaining responses, whose events are not in a record yet.
	pendingResponses        container.Deque[pendingResponse]
	proposedRecords         container.Deque[proposedRecord]
	unproposedResponseCount int
	// newResponseCount counts the newest pendingResponses that reviewWait has not seen.
	newResponseCount int
	// promptRecordCount counts the proposedRecords that were proposed without a wait.
	promptRecordCount int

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
	isPrompt      bool // it was proposed without a wait
}

// pendingResponse is the response to an ACK or NACK, which is sent when its record has committed.
type pendingResponse struct {
	client           port.Client
	requestID        uint64
	op               protocol.Op
	notInFlightCount uint32    // for ACK_RANGES: how many of its messages were not in flight
	con              *consumer // for ACK_RANGES: the consumer that sent it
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
	return &ledgerLog{
		journal: journal, stateMachine: ledger.NewBook(rand.NewPCG(seed, uint64(journal)), room),
		wait: ledgerWait{publishes: newPublishCadence(), queuedUntil: wal.Never},
	}
}

// respondAfterCommit queues a response that is sent when all events queued so far have committed.
func (l *ledgerLog) respondAfterCommit(a pendingResponse) {
	l.pendingResponses.Push(a)
	l.unproposedResponseCount++
	l.newResponseCount++
}

// endWait ends the wait of every ACK, whether or not it is in a record.
func (l *ledgerLog) endWait() {
	l.wait.end()
	if l.unproposedResponseCount > 0 {
		l.wait.limitQueued(noWait)
	}
}

// reviewWait sets the deadline of the queued events. It runs after the turn's deliveries, so that it sees which
// consumers have run out of credit. Unless mayHold is set, no record may wait in the journal.
func (l *ledgerLog) reviewWait(now time.Duration, mayHold bool) {
	w, book := &l.wait, l.stateMachine
	for n := l.newResponseCount; n > 0 && now < w.queuedUntil; n-- {
		if a := l.pendingResponses.At(l.pendingResponses.Len() - n); a.op == protocol.OpAckRanges {
			a.con.responseOrder.noteAckRanges(l.journal)
			w.limitQueued(w.ackDeadline(describeSender(a), now))
		} else {
			w.limitQueued(noWait)
		}
	}
	l.newResponseCount = 0
	if w.queuedUntil <= now {
		return
	}
	if book.Pending() {
		w.limitQueued(now + maxLedgerWait)
	}
	switch mayWait := mayHold && book.Deferrable(); {
	case !mayWait && l.hasOnlyDeliveries():
		w.end()
	case !mayWait:
		w.limitQueued(noWait)
	case l.unproposedResponseCount == 0 && !l.hasOnlyDeliveries():
		w.limitQueued(w.ackDeadline(ackRangesSender{caughtUp: true}, now)) // many deliveries, and no ACK yet
	}
}

// hasOnlyDeliveries reports whether the queued events, if there are any, should stay queued to share a record with
// the next ACK.
func (l *ledgerLog) hasOnlyDeliveries() bool {
	return l.unproposedResponseCount == 0 && l.stateMachine.OnlyDelivers(maxUnrecordedDeliveryRanges)
}

// hasOnlyUnawaitedAcks reports whether the queued events include ACKs, and no client or delivery waits for their commit.
func (l *ledgerLog) hasOnlyUnawaitedAcks() bool {
	for n := l.unproposedResponseCount; n > 0; n-- {
		a := l.pendingResponses.At(l.pendingResponses.Len() - n)
		if a.op != protocol.OpAckRanges || describeSender(a).mayAwaitResponse() {
			return false
		}
	}
	return l.unproposedResponseCount > 0 && l.stateMachine.Deferrable()
}

// releaseHeldRecords ends the journal's wait for a round, and reports whether the journal has to be flushed.
func (l *ledgerLog) releaseHeldRecords(journals port.Log, now time.Duration) bool {
	deferring, ok := journals.(port.DeferringLog)
	if !ok || l.wait.heldUntil.Len() == 0 {
		return false
	}
	deferring.ReleaseDeferred(l.journal)
	l.wait.onFlushRequested(now)
	return true
}

// proposeLedgerRecords encodes the queued events and proposes them to the journal.
func (d *Loop) proposeLedgerRecords(l *ledgerLog) {
	journals, now := d.service.cfg.Journals, d.leaseNow
	_, canHold := journals.(port.DeferringLog)
	l.reviewWait(now, canHold && !d.service.isStoppingOrHandingOver())
	// If one event needs a round, all others join it.
	prompt := l.awaitsRetry || l.wait.deadline() <= now
	if prompt {
		l.wait.limitQueued(noWait)
		if l.releaseHeldRecords(journals, now) {
			d.unflushedJournals.ownIsUnflushed = true
		}
	}
	for l.fatalErr == nil && l.mayPropose(prompt, now) {
		unawaited := prompt && !l.awaitsRetry && l.hasOnlyUnawaitedAcks()
		if !l.awaitsRetry {
			if !prompt && l.hasOnlyDeliveries() {
				break
			}
			l.recordToPropose = l.stateMachine.AppendRecord(l.recordToPropose[:0], d.wallMs)
			if len(l.recordToPropose) == 0 {
				d.respondWithoutRecord(l)
				break
			}
		}
		l.awaitsRetry = l.retryAt > now
		if l.awaitsRetry {
			break
		}
		d.unflushedJournals.ownIsUnflushed = d.unflushedJournals.ownIsUnflushed || prompt
		if err := l.submitRecord(journals, prompt, unawaited); err != nil {
			// The ledger no longer queues these events, so recordToPropose must be kept and retried.
			// Service.OnJournalsFailed handles a permanent failure of the journal.
			if !l.refusalLogged {
				d.log.Warn("the journal refused a ledger record; retrying", logevent.LedgerWriteRefused.Attr(),
					slog.Int("journal", l.journal), slog.Any("err", err))
			}
			l.awaitsRetry, l.refusalLogged, l.retryAt = true, true, now+proposeRetryDelay
			break
		}
		l.onProposed(prompt, now)
	}
	if l.unproposedResponseCount == 0 && !l.stateMachine.Pending() {
		l.wait.queuedUntil = wal.Never
	}
}

// mayPropose reports whether another ledger record may be proposed. Held records do not count against a prompt one,
// which would otherwise miss their round. Between sparse publishes they may be many, so that the ACKs of all groups
// join the next round.
func (l *ledgerLog) mayPropose(prompt bool, now time.Duration) bool {
	switch p := &l.wait.publishes; {
	case l.ignoresInFlightLimit:
		return true
	case prompt:
		return l.promptRecordCount < maxLedgerRecordsInFlight
	case p.isSteady(now) && p.imminentBy(now) == noWait:
		return l.proposedRecords.Len() < maxHeldLedgerRecords
	}
	return l.proposedRecords.Len() < maxLedgerRecordsInFlight
}

// submitRecord hands recordToPropose to the journal.
func (l *ledgerLog) submitRecord(journals port.Log, prompt, unawaited bool) error {
	switch deferring, ok := journals.(port.DeferringLog); {
	case ok && !prompt:
		return deferring.ProposeDeferrable(l.journal, l.lastProposalID+1, l.recordToPropose)
	case ok && unawaited:
		return deferring.ProposeUnawaited(l.journal, l.lastProposalID+1, l.recordToPropose)
	}
	return journals.ProposeLedger(l.journal, l.lastProposalID+1, l.recordToPropose)
}

// onProposed notes that the journal has taken recordToPropose.
func (l *ledgerLog) onProposed(prompt bool, now time.Duration) {
	l.refusalLogged = false
	l.lastProposalID++
	p := proposedRecord{id: l.lastProposalID, isPrompt: prompt}
	// If the events need several records, the responses wait for the last one.
	if !l.stateMachine.Pending() {
		p.responseCount, l.unproposedResponseCount = l.unproposedResponseCount, 0
	}
	l.proposedRecords.Push(p)
	if prompt {
		l.promptRecordCount++
		l.wait.onFlushRequested(now)
	} else {
		l.wait.onHeld()
	}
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
		committed := l.proposedRecords.Pop()
		if committed.isPrompt {
			l.promptRecordCount--
		}
		l.wait.forgetCommitted(l.proposedRecords.Len())
		n := committed.responseCount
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
	l.unproposedResponseCount, l.newResponseCount = 0, 0
	d.tableWriter.notifyStalled(protocol.CodeInternal, "")
}

// respondToOldest sends the n oldest pending responses with code, where 0 is OK.
func (d *Loop) respondToOldest(l *ledgerLog, n int, code protocol.ErrorCode) {
	for range n {
		a := l.pendingResponses.Pop()
		if code == 0 && a.nackedReader != nil {
			d.respondToNack(&a)
			continue
		}
		d.respondNow(&a, code, "")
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
