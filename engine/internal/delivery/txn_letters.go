package delivery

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

// An undecided transaction ends in the dead-letter topic of its producer group, which may be in another journal. A loop moves one lot of
// them at a time, with three writes:
//
//  1. park:  its own ledger gets the lot's manifest. No decision is accepted afterwards.
//  2. store: the dead-letter topic gets the letters, and that journal's ledger a copy of the manifest as a receipt.
//  3. close: its own ledger gets the outcomes and loses the pending rows and the manifest.
//
// A new leader that finds a manifest repeats step 2 unless the receipt equals it, so each letter is written once. The rows of txLetterTable:
//
//	"m"                      ended_ms u64, then for each transaction: checks u16 | key_len u16 | key
//	"r" | source journal u8  the last manifest whose letters came from that journal

const (
	// txHeader names the header in which a dead letter carries its transaction's id.
	txHeader = "mortarmq-transaction"
	// maxTxLot bounds the transactions of a lot, and txWriteBytes their size.
	maxTxLot = 256
)

var txManifestKey = []byte("m")

type txLetterStep uint8

const (
	txPark txLetterStep = iota
	txStore
	txClose
)

// txLetters is the state of a loop's lot.
type txLetters struct {
	step     txLetterStep // the next one
	lot      []*transaction
	manifest []byte
	topic    uint16 // the dead-letter topic that was used last
	busy     bool   // a step is under way
	retryAt  time.Duration
	failures uint64
	lots     uint64
}

// moveLetters starts the next step if it can, and returns when to call it again, or 0.
func (t *transactions) moveLetters(now time.Duration) time.Duration {
	l := &t.letters
	switch {
	case l.busy || l.step == txPark && len(t.overdue) == 0 || t.d.unwritable() != nil:
		return 0
	case now < l.retryAt:
		return l.retryAt
	case l.step == txClose:
		t.closeLot()
	case l.step == txStore:
		if topic, ok := t.letterTopic(l.lot[0]); ok {
			t.storeLot(topic)
		}
	default:
		if _, ok := t.letterTopic(t.overdue[0]); ok { // without one, the transaction can still be decided
			t.parkLot()
		}
	}
	if l.busy || t.d.pause.requested {
		return 0
	}
	return max(l.retryAt, now, 1)
}

// letterTopic returns the dead-letter topic for tx if it is known. Otherwise it has the topic looked up or created.
func (t *transactions) letterTopic(tx *transaction) (Topic, bool) {
	l, name := &t.letters, protocol.DLQPrefix+tx.group
	if topic, ok := t.d.topics.Topic(l.topic); ok && topic.Name == name {
		return topic, true
	}
	if t.d.pause.Exclusive() {
		l.busy = true
		t.d.host.EnsureTopic(name, 1, func(id uint16, err error) {
			if l.busy, l.topic = false, id; err == nil {
				return
			}
			t.letterFailed(tx, err)
			if tx.state == txPending && tx.place != 0 { // let other groups go first
				tx.scheduleIn(&t.timers, t.d.now+maxLetterBackoff)
			}
		})
	}
	return Topic{}, false
}

func (t *transactions) letterFailed(tx *transaction, err error) {
	l := &t.letters
	l.retryAt = t.d.now + txRetryPause
	if l.failures++; l.failures&(l.failures-1) == 0 {
		t.d.log.Error("dead-lettering undecided transactions failed; keeping them and retrying", logevent.TxDeadLetterFailed.Attr(),
			slog.String("producer_group", tx.group), slog.Uint64("failures", l.failures), slog.Any("err", err))
	}
}

// writeStep proposes one of the loop's own steps and calls then once it has committed.
func (t *transactions) writeStep(w *port.Write, then func()) {
	t.letters.busy, w.Essential = true, true
	w.Done = func(refusal *port.Refusal) { t.stepEnded(refusal, then) }
	if refusal := t.d.write(w); refusal != nil {
		w.Done(refusal)
	}
}

func (t *transactions) stepEnded(refusal *port.Refusal, then func()) {
	l := &t.letters
	if l.busy = false; refusal == nil {
		then()
		return
	}
	t.letterFailed(l.lot[0], refusal)
	if l.step == txPark {
		for _, tx := range l.lot {
			t.revert(tx, refusal)
		}
		l.lot = nil
	}
}

// parkLot takes the oldest overdue transactions, as long as they are of one producer group.
func (t *transactions) parkLot() {
	l, group := &t.letters, t.overdue[0].group
	l.manifest = be.AppendUint64(nil, t.d.wallMs)
	for size := 0; size < txWriteBytes && len(l.lot) < maxTxLot && len(t.overdue) > 0 && t.overdue[0].group == group; {
		tx := t.overdue.Pop()
		tx.state, tx.outcome = txEnding, txDeadLettered
		l.lot, size = append(l.lot, tx), size+tx.size()
		l.manifest = append(be.AppendUint16(be.AppendUint16(l.manifest, tx.checks), uint16(len(tx.key))), tx.key...)
	}
	w := &port.Write{Stalled: func(code protocol.ErrorCode, text string) {
		for _, tx := range l.lot {
			t.refuseWaiters(tx, code, text)
		}
	}}
	w.Changes.Put(txLetterTable, txManifestKey, l.manifest)
	t.writeStep(w, func() {
		l.step = txStore
		for _, tx := range l.lot {
			tx.state = txParked
			tx.answerWaiters(func(w *txWaiter) { t.answerEnded(w, txDeadLettered, 0) })
		}
	})
}

// restoreLetters continues with the lot that an earlier leader has parked.
func (t *transactions) restoreLetters() error {
	l := &t.letters
	manifest, ok := t.d.Table(txLetterTable).Get(txManifestKey)
	if !ok {
		return nil
	}
	for b := manifest[min(8, len(manifest)):]; len(b) > 0 || len(l.lot) == 0; {
		if len(b) < 4 || len(b) < 4+int(be.Uint16(b[2:])) {
			return errTxRow
		}
		end := 4 + int(be.Uint16(b[2:]))
		tx := t.open[string(b[4:end])]
		if tx == nil {
			return errTxRow
		}
		tx.unschedule()
		tx.state, tx.outcome, tx.checks = txParked, txDeadLettered, be.Uint16(b)
		l.lot, b = append(l.lot, tx), b[end:]
	}
	l.step, l.manifest = txStore, manifest
	t.d.log.Debug("resuming the dead-lettering of undecided transactions", logevent.TxDeadLetterResumed.Attr())
	return nil
}

// storeLot has the loop of the dead-letter topic write the letters, unless it has done so before.
func (t *transactions) storeLot(letters Topic) {
	l, source, target := &t.letters, t.d, t.d.s.loopOf(letters.ID, 0)
	key, manifest := []byte{'r', byte(source.journal)}, l.manifest
	w := new(port.Write)
	w.Changes.Put(txLetterTable, key, manifest)
	for _, tx := range l.lot {
		if topic, ok := t.liveTopic(&tx.txScope); ok { // deleting the topic discards the message
			record := wal.Record{Flags: wal.FlagBatch, ProducerSeq: topic.Incarnation, Value: t.letterOf(tx, topic, be.Uint64(manifest))}
			w.Messages = append(w.Messages, port.WriteMessage{Topic: letters.ID, Incarnation: letters.Incarnation, Record: record})
		}
	}
	w.Done = func(refusal *port.Refusal) {
		source.Do(func() { t.stepEnded(refusal, t.lotStored) })
	}
	l.busy = true
	target.Do(func() {
		if receipt, _ := target.Table(txLetterTable).Get(key); bytes.Equal(receipt, manifest) && !mutant.Is("tx-letter-written-twice") {
			w.Done(nil)
		} else if refusal := target.write(w); refusal != nil {
			w.Done(refusal)
		}
	})
}

func (t *transactions) lotStored() {
	t.letters.step = txClose
	t.d.log.Debug("stored the dead letters of undecided transactions", logevent.TxDeadLetterStored.Attr())
}

// letterOf returns the dead letter of tx as a batch of one.
func (t *transactions) letterOf(tx *transaction, topic Topic, endedMs uint64) []byte {
	m := tx.message()
	e := deadletter.Envelope{
		TopicID: topic.ID, Partition: tx.partition, Topic: []byte(topic.Name), Attempts: tx.checks, Reason: deadletter.ReasonUndecided,
		PublishedMs: tx.preparedMs, EndedMs: endedMs,
	}
	if m.Value == nil {
		e.Flags = deadletter.FlagTombstone
	}
	m.Value = append(e.AppendHeader(nil), m.Value...)
	if tx.delayMs > 0 {
		m = withHeader(m, batch.DelayHeader, strconv.FormatUint(uint64(tx.delayMs), 10))
	}
	m = withHeader(m, txHeader, tx.id.String())
	b := &t.d.builder
	b.Reset()
	b.Add(&m) // it is far below the limits of a batch
	return b.Finish(nil, batch.None)
}

// withHeader returns m with one more header, unless m is at the limit for headers.
func withHeader(m batch.Message, name, value string) batch.Message {
	marked := m
	if marked.Headers = m.Headers.With(nil, name, []byte(value)); marked.Check() != nil {
		return m
	}
	return marked
}

func (t *transactions) closeLot() {
	l, w := &t.letters, new(port.Write)
	w.Changes.Delete(txLetterTable, txManifestKey)
	for _, tx := range l.lot {
		tx.putOutcome(&w.Changes, txDeadLettered)
	}
	w.Changes.Trim(txOutcomeTable, keptTxOutcomes)
	t.writeStep(w, func() {
		for _, tx := range l.lot {
			t.remove(tx)
		}
		t.totals.DeadLettered += uint64(len(l.lot))
		if l.lots++; l.lots&(l.lots-1) == 0 {
			t.d.log.Warn("undecided transactions were moved to their dead-letter topic", logevent.TxDeadLettered.Attr(),
				slog.String("letters", protocol.DLQPrefix+l.lot[0].group), slog.Uint64("count", t.totals.DeadLettered))
		}
		l.step, l.lot = txPark, nil
	})
}
