package txn

import (
	"bytes"
	"log/slog"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// An undecided transaction ends in the dead-letter topic of its producer group, which may be in another journal. A
// manager moves one batch of transactions at a time, with three writes:
//
//  1. park:  its own ledger gets the batch's manifest. No decision is accepted afterwards.
//  2. store: the dead-letter topic gets the messages, and that journal's ledger a copy of the manifest as a receipt.
//  3. close: its own ledger gets the outcomes and loses the pending rows and the manifest.
//
// A new leader that finds a manifest repeats step 2 unless the receipt equals it, so each dead letter is written once.
// The rows of deadLetterTable:
//
//	"m"                      ended_ms u64, then for each transaction: checks u16 | key_len u16 | key
//	"r" | source journal u8  the last manifest whose dead letters came from that journal

const (
	// idHeader names the header in which a dead letter carries its transaction's id.
	idHeader = "mortarmq-transaction"
	// maxBatchTransactions bounds the transactions that are dead-lettered together, and targetWriteBytes their size.
	maxBatchTransactions = 256
	// topicRetryDelay is how long an overdue transaction waits after its dead-letter topic could not be created.
	topicRetryDelay = 30 * time.Second
)

var manifestKey = []byte("m")

type deadLetterStep uint8

const (
	stepPark deadLetterStep = iota
	stepStore
	stepClose
)

// deadLetterState tracks the batch of transactions that a journal is dead-lettering.
type deadLetterState struct {
	step        deadLetterStep // the next step to run
	batch       []*transaction
	manifest    []byte
	topic       uint16 // the dead-letter topic that was used last
	busy        bool   // a step is in flight
	retryAt     time.Duration
	failures    uint64
	batchesDone uint64
}

// MoveLetters starts the next step of dead-lettering if it can, and returns when to call it again, or 0.
func (t *Manager) MoveLetters(now time.Duration) time.Duration {
	l := &t.deadLetters
	switch {
	case l.busy || (l.step == stepPark && len(t.overdue) == 0) || t.Ledger.Unwritable() != nil:
		return 0
	case now < l.retryAt:
		return l.retryAt
	case l.step == stepClose:
		t.closeBatch()
	case l.step == stepStore:
		if topic, ok := t.resolveDeadLetterTopic(l.batch[0]); ok {
			t.storeBatch(topic)
		}
	default:
		if _, ok := t.resolveDeadLetterTopic(t.overdue[0]); ok { // park only once the topic exists
			t.parkBatch()
		}
	}
	if l.busy || t.Pause.Requested() {
		return 0
	}
	return max(l.retryAt, now, 1)
}

// resolveDeadLetterTopic returns the dead-letter topic for tx if it is cached. Otherwise it returns false, and looks up
// or creates the topic as soon as the loops are paused.
func (t *Manager) resolveDeadLetterTopic(tx *transaction) (port.Topic, bool) {
	l, name := &t.deadLetters, protocol.DLQPrefix+tx.group
	if topic, ok := t.Topics.Topic(l.topic); ok && topic.Name == name {
		return topic, true
	}
	if t.Pause.Exclusive() {
		l.busy = true
		t.EnsureTopic(name, 1, func(id uint16, err error) {
			l.busy, l.topic = false, id
			if err == nil {
				return
			}
			t.onDeadLetterFailure(tx, err)
			if tx.state == pending && tx.heapPosition != 0 { // let other groups go first
				tx.scheduleIn(&t.timers, t.Clock.Now()+topicRetryDelay)
			}
		})
	}
	return port.Topic{}, false
}

func (t *Manager) onDeadLetterFailure(tx *transaction, err error) {
	l := &t.deadLetters
	l.retryAt = t.Clock.Now() + retryDelay
	l.failures++
	if l.failures&(l.failures-1) == 0 {
		t.Logger.Error("dead-lettering undecided transactions failed; keeping them and retrying",
			logevent.TxDeadLetterFailed.Attr(), slog.String("producer_group", tx.group),
			slog.Uint64("failures", l.failures), slog.Any("err", err))
	}
}

// proposeStep proposes one of the steps in this journal and calls then once it has committed.
func (t *Manager) proposeStep(w *port.Write, then func()) {
	t.deadLetters.busy, w.Essential = true, true
	w.Done = func(refusal *port.Refusal) { t.onStepDone(refusal, then) }
	if refusal := t.Ledger.Propose(w); refusal != nil {
		w.Done(refusal)
	}
}

func (t *Manager) onStepDone(refusal *port.Refusal, then func()) {
	l := &t.deadLetters
	l.busy = false
	if refusal == nil {
		then()
		return
	}
	t.onDeadLetterFailure(l.batch[0], refusal)
	if l.step == stepPark {
		for _, tx := range l.batch {
			t.revert(tx, refusal)
		}
		l.batch = nil
	}
}

// parkBatch writes the manifest for the oldest overdue transactions. It stops at one of another producer group.
func (t *Manager) parkBatch() {
	l, group := &t.deadLetters, t.overdue[0].group
	l.manifest = be.AppendUint64(nil, t.Clock.WallMs())
	for size := 0; size < targetWriteBytes && len(l.batch) < maxBatchTransactions && len(t.overdue) > 0 &&
		t.overdue[0].group == group; {
		tx := t.overdue.Pop()
		tx.state, tx.outcome = ending, deadLettered
		l.batch, size = append(l.batch, tx), size+tx.size()
		l.manifest = append(be.AppendUint16(be.AppendUint16(l.manifest, tx.checks), uint16(len(tx.key))), tx.key...)
	}
	w := &port.Write{Stalled: func(code protocol.ErrorCode, text string) {
		for _, tx := range l.batch {
			t.refuseWaiters(tx, code, text)
		}
	}}
	w.Changes.Put(deadLetterTable, manifestKey, l.manifest)
	t.proposeStep(w, func() {
		l.step = stepStore
		for _, tx := range l.batch {
			tx.state = parked
			tx.replyToWaiters(func(w *waiter) { t.replyEnded(w, deadLettered, 0) })
		}
	})
}

// restoreParkedBatch resumes dead-lettering the batch that an earlier leader has parked, if there is one.
func (t *Manager) restoreParkedBatch() error {
	l := &t.deadLetters
	manifest, ok := t.Ledger.Table(deadLetterTable).Get(manifestKey)
	if !ok {
		return nil
	}
	for b := manifest[min(8, len(manifest)):]; len(b) > 0 || len(l.batch) == 0; {
		if len(b) < 4 || len(b) < 4+int(be.Uint16(b[2:])) {
			return errMalformedRow
		}
		end := 4 + int(be.Uint16(b[2:]))
		tx := t.open[string(b[4:end])]
		if tx == nil {
			return errMalformedRow
		}
		tx.unschedule()
		tx.state, tx.outcome, tx.checks = parked, deadLettered, be.Uint16(b)
		l.batch, b = append(l.batch, tx), b[end:]
	}
	l.step, l.manifest = stepStore, manifest
	t.Logger.Debug("resuming the dead-lettering of undecided transactions", logevent.TxDeadLetterResumed.Attr())
	return nil
}

// storeBatch has the target topic's loop write the dead letters, unless it has done so before.
func (t *Manager) storeBatch(letters port.Topic) {
	l, target := &t.deadLetters, t.peers[t.Place(letters.ID, 0)].Ledger
	key, manifest := []byte{'r', byte(t.journalIndex)}, l.manifest
	w := new(port.Write)
	w.Changes.Put(deadLetterTable, key, manifest)
	for _, tx := range l.batch {
		if topic, ok := t.liveTopic(&tx.scope); ok { // deleting the topic discards the message
			m := port.WriteMessage{Topic: letters.ID, Incarnation: letters.Incarnation}
			m.Record = wal.Record{Flags: wal.FlagBatch, ProducerSeq: topic.Incarnation}
			m.Record.Value = t.encodeDeadLetter(tx, topic, be.Uint64(manifest))
			w.Messages = append(w.Messages, m)
		}
	}
	w.Done = func(refusal *port.Refusal) {
		t.Ledger.Do(func() { t.onStepDone(refusal, t.onBatchStored) })
	}
	l.busy = true
	target.Do(func() {
		receipt, _ := target.Table(deadLetterTable).Get(key)
		if bytes.Equal(receipt, manifest) && !mutant.Is("tx-letter-written-twice") {
			w.Done(nil)
		} else if refusal := target.Propose(w); refusal != nil {
			w.Done(refusal)
		}
	})
}

func (t *Manager) onBatchStored() {
	t.deadLetters.step = stepClose
	t.Logger.Debug("stored the dead letters of undecided transactions", logevent.TxDeadLetterStored.Attr())
}

// encodeDeadLetter returns the dead letter of tx as a batch of one.
func (t *Manager) encodeDeadLetter(tx *transaction, topic port.Topic, endedMs uint64) []byte {
	m := tx.message()
	e := deadletter.Envelope{
		TopicID: topic.ID, Partition: tx.partition, Topic: []byte(topic.Name), Attempts: tx.checks,
		Reason: deadletter.ReasonUndecided, PublishedMs: tx.preparedMs, EndedMs: endedMs,
	}
	if m.Value == nil {
		e.Flags = deadletter.FlagTombstone
	}
	m.Value = append(e.AppendHeader(nil), m.Value...)
	if tx.delayMs > 0 {
		m = withHeader(m, batch.DelayHeader, strconv.FormatUint(uint64(tx.delayMs), 10))
	}
	m = withHeader(m, idHeader, tx.id.String())
	b := &t.builder
	b.Reset()
	b.Add(&m) // it is far below the limits of a batch
	return b.Finish(nil, batch.None)
}

// withHeader returns m with one more header, unless m is at the limit for headers.
func withHeader(m batch.Message, name, value string) batch.Message {
	marked := m
	marked.Headers = m.Headers.With(nil, name, []byte(value))
	if marked.Check() != nil {
		return m
	}
	return marked
}

func (t *Manager) closeBatch() {
	l, w := &t.deadLetters, new(port.Write)
	w.Changes.Delete(deadLetterTable, manifestKey)
	for _, tx := range l.batch {
		tx.putOutcome(&w.Changes, deadLettered)
	}
	w.Changes.Trim(outcomeTable, keptOutcomes)
	t.proposeStep(w, func() {
		for _, tx := range l.batch {
			t.remove(tx)
		}
		t.totals.DeadLettered += uint64(len(l.batch))
		l.batchesDone++
		if l.batchesDone&(l.batchesDone-1) == 0 {
			t.Logger.Warn("undecided transactions were moved to their dead-letter topic",
				logevent.TxDeadLettered.Attr(), slog.String("letters", protocol.DLQPrefix+l.batch[0].group),
				slog.Uint64("count", t.totals.DeadLettered))
		}
		l.step, l.batch = stepPark, nil
	})
}
