package txn

import (
	"bytes"
	"log/slog"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// An undecided transaction ends in the dead-letter topic of its producer group, which may be in another journal. A
// manager moves one batch of transactions at a time. The batch's manifest lists its transactions. A move takes three
// writes:
//
//  1. The manager writes the manifest to its own ledger. From then on the transactions accept no decision.
//  2. The dead-letter topic gets the messages, and that journal's ledger gets a copy of the manifest as a receipt.
//  3. The manager writes the outcomes to its own ledger, and deletes the pending rows and the manifest.
//
// A new leader that finds a manifest repeats step 2 unless the receipt equals the manifest, so each dead letter is
// written once. deadLetterTable has these rows:
//
//	"m"                      ended_ms u64, then for each transaction: checks u16 | key_len u16 | key
//	"r" | source journal u8  the last manifest whose dead letters came from that journal

const (
	// maxDeadLetterBatchLen bounds the number of transactions that are dead-lettered together. targetWriteBytes bounds
	// their size.
	maxDeadLetterBatchLen = 256
	// topicRetryDelay is how long to wait before dead-lettering a transaction again, after its dead-letter topic could
	// not be created.
	topicRetryDelay = 30 * time.Second
)

// manifestHeaderLen is the size of a manifest's ended_ms.
const manifestHeaderLen = 8

var manifestKey = []byte("m")

func receiptKey(sourceJournal int) []byte { return []byte{'r', byte(sourceJournal)} }

// nextManifestEntry returns the key of the first transaction in entries, and the size of its entry. If the entry is
// truncated, the key is empty.
func nextManifestEntry(entries []byte) (key string, size int) {
	if len(entries) < 4 || len(entries) < 4+int(be.Uint16(entries[2:])) {
		return "", 0
	}
	size = 4 + int(be.Uint16(entries[2:]))
	return string(entries[4:size]), size
}

type deadLetterStep uint8

const (
	stepWriteManifest deadLetterStep = iota
	stepStoreDeadLetters
	stepWriteOutcomes
)

// deadLetterBatchProgress tracks the batch of transactions that a journal is dead-lettering.
type deadLetterBatchProgress struct {
	nextStep           deadLetterStep // which of the three writes comes next
	transactions       []*transaction
	manifest           []byte
	lastTopicID        uint16 // the dead-letter topic that was used last
	stepInFlight       bool   // a write, or the creation of the topic, is in flight
	retryAt            time.Duration
	failureCount       uint64
	finishedBatchCount uint64
}

// AdvanceDeadLettering starts the next step of dead-lettering the transactions in deadLetterQueue, if it can. It
// returns when to call it again, or 0 if no timer is needed.
func (t *Manager) AdvanceDeadLettering(now time.Duration) time.Duration {
	l := &t.deadLetterProgress
	switch {
	case l.stepInFlight || (l.nextStep == stepWriteManifest && len(t.deadLetterQueue) == 0) ||
		t.Ledger.Unwritable() != nil:
		return 0
	case now < l.retryAt:
		return l.retryAt
	case l.nextStep == stepWriteOutcomes:
		t.writeDeadLetterOutcomes()
	case l.nextStep == stepStoreDeadLetters:
		if topic, ok := t.resolveDeadLetterTopic(l.transactions[0]); ok {
			t.storeDeadLetters(topic)
		}
	default:
		if _, ok := t.resolveDeadLetterTopic(t.deadLetterQueue[0]); ok { // the topic must exist first
			t.writeManifest()
		}
	}
	if l.stepInFlight || t.PauseRequester.Requested() {
		return 0
	}
	return max(l.retryAt, now, 1)
}

// resolveDeadLetterTopic returns the dead-letter topic for tx if it is cached. Otherwise it returns false, and looks up
// or creates the topic as soon as the loops are paused.
func (t *Manager) resolveDeadLetterTopic(tx *transaction) (port.Topic, bool) {
	l, name := &t.deadLetterProgress, protocol.DLQPrefix+tx.producerGroupName
	if topic, ok := t.Topics.Topic(l.lastTopicID); ok && topic.Name == name {
		return topic, true
	}
	if t.PauseRequester.IsPausedElseRequest() {
		l.stepInFlight = true
		t.EnsureTopic(name, 1, func(id uint16, err error) {
			l.stepInFlight, l.lastTopicID = false, id
			if err == nil {
				return
			}
			t.onDeadLetterFailure(tx, err)
			if tx.state == pending && tx.heapPosition != 0 { // let other producer groups go first
				tx.scheduleIn(&t.checkTimers, t.Clock.Now()+topicRetryDelay)
			}
		})
	}
	return port.Topic{}, false
}

func (t *Manager) onDeadLetterFailure(tx *transaction, err error) {
	l := &t.deadLetterProgress
	l.retryAt = t.Clock.Now() + writeRetryDelay
	l.failureCount++
	if l.failureCount&(l.failureCount-1) == 0 {
		t.Logger.Error("dead-lettering undecided transactions failed; keeping them and retrying",
			logevent.TxDeadLetterFailed.Attr(), slog.String("producer_group", tx.producerGroupName),
			slog.Uint64("failures", l.failureCount), slog.Any("err", err))
	}
}

// proposeDeadLetterStep proposes the write of a dead-lettering step to this manager's own journal. It calls `then` once
// the write has committed.
func (t *Manager) proposeDeadLetterStep(w *port.Write, then func()) {
	t.deadLetterProgress.stepInFlight, w.AllowOnFullDisk = true, true
	w.Done = func(refusal *port.Refusal) { t.onDeadLetterStepDone(refusal, then) }
	if refusal := t.Ledger.Propose(w); refusal != nil {
		w.Done(refusal)
	}
}

func (t *Manager) onDeadLetterStepDone(refusal *port.Refusal, then func()) {
	l := &t.deadLetterProgress
	l.stepInFlight = false
	if refusal == nil {
		then()
		return
	}
	t.onDeadLetterFailure(l.transactions[0], refusal)
	if l.nextStep == stepWriteManifest {
		for _, tx := range l.transactions {
			t.revertToStoredState(tx, refusal)
		}
		l.transactions = nil
	}
}

// writeManifest starts a batch with the oldest transactions in deadLetterQueue, and writes its manifest: the ledger row
// that lists them. The batch ends before the first transaction of another producer group, because each group has its
// own dead-letter topic.
func (t *Manager) writeManifest() {
	l, group := &t.deadLetterProgress, t.deadLetterQueue[0].producerGroupName
	l.manifest = be.AppendUint64(nil, t.Clock.WallMs())
	for size := 0; size < targetWriteBytes && len(l.transactions) < maxDeadLetterBatchLen &&
		len(t.deadLetterQueue) > 0 && t.deadLetterQueue[0].producerGroupName == group; {
		tx := t.deadLetterQueue.Pop()
		tx.state, tx.outcome = ending, deadLettered
		l.transactions, size = append(l.transactions, tx), size+tx.sizeBytes()
		l.manifest = append(be.AppendUint16(be.AppendUint16(l.manifest, tx.checksTowardLimit), uint16(len(tx.key))),
			tx.key...)
	}
	w := &port.Write{OnStalled: func(code protocol.ErrorCode, text string) {
		for _, tx := range l.transactions {
			t.refuseWaiters(tx, code, text)
		}
	}}
	w.Changes.Put(deadLetterTable, manifestKey, l.manifest)
	t.proposeDeadLetterStep(w, func() {
		l.nextStep = stepStoreDeadLetters
		for _, tx := range l.transactions {
			tx.state = awaitingDeadLetter
			tx.replyToWaiters(func(w *waitingRequest) { t.replyEnded(w, deadLettered, 0) })
		}
	})
}

// resumeDeadLetterBatch resumes dead-lettering the batch whose manifest an earlier leader has stored, if there is one.
func (t *Manager) resumeDeadLetterBatch() error {
	l := &t.deadLetterProgress
	manifest, ok := t.Ledger.Table(deadLetterTable).Get(manifestKey)
	if !ok {
		return nil
	}
	for b := manifest[min(manifestHeaderLen, len(manifest)):]; len(b) > 0 || len(l.transactions) == 0; {
		key, end := nextManifestEntry(b)
		tx := t.openByKey[key]
		if tx == nil {
			return errMalformedRow
		}
		tx.unschedule()
		tx.state, tx.outcome, tx.checksTowardLimit = awaitingDeadLetter, deadLettered, be.Uint16(b)
		l.transactions, b = append(l.transactions, tx), b[end:]
	}
	l.nextStep, l.manifest = stepStoreDeadLetters, manifest
	t.Logger.Debug("resuming the dead-lettering of undecided transactions", logevent.TxDeadLetterResumed.Attr())
	return nil
}

// storeDeadLetters asks the delivery loop that owns the dead-letter topic to write the batch's dead letters. That loop
// skips the write if its ledger already has a copy of the batch's manifest.
func (t *Manager) storeDeadLetters(letters port.Topic) {
	l, target := &t.deadLetterProgress, t.allManagers[t.JournalOf(letters.ID, 0)].Ledger
	key, manifest := receiptKey(t.journalIndex), l.manifest
	w := new(port.Write)
	w.Changes.Put(deadLetterTable, key, manifest)
	for _, tx := range l.transactions {
		if topic, ok := t.topicIfExists(&tx.producerScope); ok { // deleting the topic discards the message
			m := port.WriteMessage{Topic: letters.ID, Incarnation: letters.Incarnation}
			m.Record = wal.Record{Flags: wal.FlagBatch, ProducerSeq: topic.Incarnation}
			m.Record.Value = t.encodeDeadLetter(tx, topic, be.Uint64(manifest))
			w.Messages = append(w.Messages, m)
		}
	}
	w.Done = func(refusal *port.Refusal) {
		t.Ledger.Do(func() { t.onDeadLetterStepDone(refusal, t.onDeadLettersStored) })
	}
	l.stepInFlight = true
	target.Do(func() {
		receipt, _ := target.Table(deadLetterTable).Get(key)
		if bytes.Equal(receipt, manifest) && !mutant.Is("tx-letter-written-twice") {
			w.Done(nil)
		} else if refusal := target.Propose(w); refusal != nil {
			w.Done(refusal)
		}
	})
}

func (t *Manager) onDeadLettersStored() {
	t.deadLetterProgress.nextStep = stepWriteOutcomes
	t.Logger.Debug("stored the dead letters of undecided transactions", logevent.TxDeadLetterStored.Attr())
}

// encodeDeadLetter returns the dead letter of tx as a batch of one message.
func (t *Manager) encodeDeadLetter(tx *transaction, topic port.Topic, endedMs uint64) []byte {
	m := tx.message()
	e := deadletter.Envelope{
		TopicID: topic.ID, Partition: tx.partition, Topic: []byte(topic.Name), Attempts: tx.checksTowardLimit,
		Reason: deadletter.ReasonUndecided, PublishedMs: tx.preparedMs, EndedMs: endedMs,
	}
	if m.Value == nil {
		e.Flags = deadletter.FlagTombstone
	}
	m.Value = append(e.AppendHeader(nil), m.Value...)
	if tx.delayMs > 0 {
		m = withHeader(m, batch.DelayHeader, strconv.FormatUint(uint64(tx.delayMs), 10))
	}
	m = withHeader(m, batch.TransactionHeader, tx.id.String())
	b := &t.scratchBuilder
	b.Reset()
	b.Add(&m) // cannot fail: the message is far below the limits of a batch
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

func (t *Manager) writeDeadLetterOutcomes() {
	l, w := &t.deadLetterProgress, new(port.Write)
	w.Changes.Delete(deadLetterTable, manifestKey)
	for _, tx := range l.transactions {
		tx.putOutcome(&w.Changes, deadLettered)
	}
	w.Changes.Trim(outcomeTable, maxStoredOutcomes)
	t.proposeDeadLetterStep(w, func() {
		for _, tx := range l.transactions {
			t.removeTransaction(tx)
		}
		t.totals.DeadLettered += uint64(len(l.transactions))
		l.finishedBatchCount++
		if l.finishedBatchCount&(l.finishedBatchCount-1) == 0 {
			t.Logger.Warn("undecided transactions were moved to their dead-letter topic",
				logevent.TxDeadLettered.Attr(),
				slog.String("letters", protocol.DLQPrefix+l.transactions[0].producerGroupName),
				slog.Uint64("count", t.totals.DeadLettered))
		}
		l.nextStep, l.transactions = stepWriteManifest, nil
	})
}
