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
// manager moves one lot of them at a time, with three writes:
//
//  1. park:  its own ledger gets the lot's manifest. No decision is accepted afterwards.
//  2. store: the dead-letter topic gets the letters, and that journal's ledger a copy of the manifest as a receipt.
//  3. close: its own ledger gets the outcomes and loses the pending rows and the manifest.
//
// A new leader that finds a manifest repeats step 2 unless the receipt equals it, so each dead letter is written once.
// The rows of letterTable:
//
//	"m"                      ended_ms u64, then for each transaction: checks u16 | key_len u16 | key
//	"r" | source journal u8  the last manifest whose letters came from that journal

const (
	// idHeader names the header in which a dead letter carries its transaction's id.
	idHeader = "mortarmq-transaction"
	// maxLot bounds the transactions of a lot, and writeBytes their size.
	maxLot = 256
	// topicRetryPause is how long an overdue transaction waits after its dead-letter topic could not be created.
	topicRetryPause = 30 * time.Second
)

var manifestKey = []byte("m")

type letterStep uint8

const (
	stepPark letterStep = iota
	stepStore
	stepClose
)

// deadLetters is the state of a journal's lot.
type deadLetters struct {
	step     letterStep // the next one
	lot      []*transaction
	manifest []byte
	topic    uint16 // the dead-letter topic that was used last
	busy     bool   // a step is in flight
	retryAt  time.Duration
	failures uint64
	lots     uint64
}

// MoveLetters starts the next step of dead-lettering if it can, and returns when to call it again, or 0.
func (t *Manager) MoveLetters(now time.Duration) time.Duration {
	l := &t.letters
	switch {
	case l.busy || l.step == stepPark && len(t.overdue) == 0 || t.Ledger.Unwritable() != nil:
		return 0
	case now < l.retryAt:
		return l.retryAt
	case l.step == stepClose:
		t.closeLot()
	case l.step == stepStore:
		if topic, ok := t.letterTopic(l.lot[0]); ok {
			t.storeLot(topic)
		}
	default:
		if _, ok := t.letterTopic(t.overdue[0]); ok { // without one, the transaction can still be decided
			t.parkLot()
		}
	}
	if l.busy || t.Pause.Requested() {
		return 0
	}
	return max(l.retryAt, now, 1)
}

// letterTopic returns the dead-letter topic for tx if it is known. Otherwise it has the topic looked up or created.
func (t *Manager) letterTopic(tx *transaction) (port.Topic, bool) {
	l, name := &t.letters, protocol.DLQPrefix+tx.group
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
			t.letterFailed(tx, err)
			if tx.state == pending && tx.place != 0 { // let other groups go first
				tx.scheduleIn(&t.timers, t.Clock.Now()+topicRetryPause)
			}
		})
	}
	return port.Topic{}, false
}

func (t *Manager) letterFailed(tx *transaction, err error) {
	l := &t.letters
	l.retryAt = t.Clock.Now() + retryPause
	l.failures++
	if l.failures&(l.failures-1) == 0 {
		t.Logger.Error("dead-lettering undecided transactions failed; keeping them and retrying",
			logevent.TxDeadLetterFailed.Attr(), slog.String("producer_group", tx.group),
			slog.Uint64("failures", l.failures), slog.Any("err", err))
	}
}

// writeStep proposes one of the steps in this journal and calls then once it has committed.
func (t *Manager) writeStep(w *port.Write, then func()) {
	t.letters.busy, w.Essential = true, true
	w.Done = func(refusal *port.Refusal) { t.stepEnded(refusal, then) }
	if refusal := t.Ledger.Propose(w); refusal != nil {
		w.Done(refusal)
	}
}

func (t *Manager) stepEnded(refusal *port.Refusal, then func()) {
	l := &t.letters
	l.busy = false
	if refusal == nil {
		then()
		return
	}
	t.letterFailed(l.lot[0], refusal)
	if l.step == stepPark {
		for _, tx := range l.lot {
			t.revert(tx, refusal)
		}
		l.lot = nil
	}
}

// parkLot takes the oldest overdue transactions, as long as they are of one producer group.
func (t *Manager) parkLot() {
	l, group := &t.letters, t.overdue[0].group
	l.manifest = be.AppendUint64(nil, t.Clock.WallMs())
	for size := 0; size < writeBytes && len(l.lot) < maxLot && len(t.overdue) > 0 && t.overdue[0].group == group; {
		tx := t.overdue.Pop()
		tx.state, tx.outcome = ending, deadLettered
		l.lot, size = append(l.lot, tx), size+tx.size()
		l.manifest = append(be.AppendUint16(be.AppendUint16(l.manifest, tx.checks), uint16(len(tx.key))), tx.key...)
	}
	w := &port.Write{Stalled: func(code protocol.ErrorCode, text string) {
		for _, tx := range l.lot {
			t.refuseWaiters(tx, code, text)
		}
	}}
	w.Changes.Put(letterTable, manifestKey, l.manifest)
	t.writeStep(w, func() {
		l.step = stepStore
		for _, tx := range l.lot {
			tx.state = parked
			tx.answerWaiters(func(w *waiter) { t.answerEnded(w, deadLettered, 0) })
		}
	})
}

// restoreLetters continues with the lot that an earlier leader has parked.
func (t *Manager) restoreLetters() error {
	l := &t.letters
	manifest, ok := t.Ledger.Table(letterTable).Get(manifestKey)
	if !ok {
		return nil
	}
	for b := manifest[min(8, len(manifest)):]; len(b) > 0 || len(l.lot) == 0; {
		if len(b) < 4 || len(b) < 4+int(be.Uint16(b[2:])) {
			return errRow
		}
		end := 4 + int(be.Uint16(b[2:]))
		tx := t.open[string(b[4:end])]
		if tx == nil {
			return errRow
		}
		tx.unschedule()
		tx.state, tx.outcome, tx.checks = parked, deadLettered, be.Uint16(b)
		l.lot, b = append(l.lot, tx), b[end:]
	}
	l.step, l.manifest = stepStore, manifest
	t.Logger.Debug("resuming the dead-lettering of undecided transactions", logevent.TxDeadLetterResumed.Attr())
	return nil
}

// storeLot has the target topic's loop write the dead letters, unless it has done so before.
func (t *Manager) storeLot(letters port.Topic) {
	l, target := &t.letters, t.peers[t.Place(letters.ID, 0)].Ledger
	key, manifest := []byte{'r', byte(t.number)}, l.manifest
	w := new(port.Write)
	w.Changes.Put(letterTable, key, manifest)
	for _, tx := range l.lot {
		if topic, ok := t.liveTopic(&tx.scope); ok { // deleting the topic discards the message
			m := port.WriteMessage{Topic: letters.ID, Incarnation: letters.Incarnation}
			m.Record = wal.Record{Flags: wal.FlagBatch, ProducerSeq: topic.Incarnation}
			m.Record.Value = t.letterOf(tx, topic, be.Uint64(manifest))
			w.Messages = append(w.Messages, m)
		}
	}
	w.Done = func(refusal *port.Refusal) {
		t.Ledger.Do(func() { t.stepEnded(refusal, t.lotStored) })
	}
	l.busy = true
	target.Do(func() {
		receipt, _ := target.Table(letterTable).Get(key)
		if bytes.Equal(receipt, manifest) && !mutant.Is("tx-letter-written-twice") {
			w.Done(nil)
		} else if refusal := target.Propose(w); refusal != nil {
			w.Done(refusal)
		}
	})
}

func (t *Manager) lotStored() {
	t.letters.step = stepClose
	t.Logger.Debug("stored the dead letters of undecided transactions", logevent.TxDeadLetterStored.Attr())
}

// letterOf returns the dead letter of tx as a batch of one.
func (t *Manager) letterOf(tx *transaction, topic port.Topic, endedMs uint64) []byte {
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

func (t *Manager) closeLot() {
	l, w := &t.letters, new(port.Write)
	w.Changes.Delete(letterTable, manifestKey)
	for _, tx := range l.lot {
		tx.putOutcome(&w.Changes, deadLettered)
	}
	w.Changes.Trim(outcomeTable, keptOutcomes)
	t.writeStep(w, func() {
		for _, tx := range l.lot {
			t.remove(tx)
		}
		t.totals.DeadLettered += uint64(len(l.lot))
		l.lots++
		if l.lots&(l.lots-1) == 0 {
			t.Logger.Warn("undecided transactions were moved to their dead-letter topic",
				logevent.TxDeadLettered.Attr(), slog.String("letters", protocol.DLQPrefix+l.lot[0].group),
				slog.Uint64("count", t.totals.DeadLettered))
		}
		l.step, l.lot = stepPark, nil
	})
}
