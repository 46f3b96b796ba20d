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
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxProposals is how many ledger records of a journal may be proposed and not committed; what happens meanwhile
	// gathers for the next one, so the batches grow with the load.
	maxProposals = 2
	// proposePause is how long a record waits that the journal did not take.
	proposePause = 10 * time.Millisecond
	// Deliveries alone are put on record when they are deliverDelay old or deliverRuns runs: nobody waits for that, and a
	// round of their own would delay the publishes and ACKs that come next. They go with the next ACK or NACK.
	deliverDelay = 20 * time.Millisecond
	deliverRuns  = 128
	// A cursor checkpoint is written when this many bytes, or records, have been folded since the last one; later where the
	// checkpoint is large, so that writing it costs no more than what it saves: see checkpointDue.
	checkpointBytes   = 16 << 20
	checkpointRecords = 1 << 16
	// checkpointScheduled is the same for messages that were added to spans.
	checkpointScheduled = 1 << 21
	// checkpointPerRecord is the bytes of a checkpoint for which one record more is waited.
	checkpointPerRecord = 256
)

// ledgerLog is the ledger of one journal's partitions: the pure book, and the way of its records through the journal.
type ledgerLog struct {
	journal int
	book    *ledger.Book
	fx      ledger.Effects
	// err is the reason why the ledger can't be trusted any more: a committed record that it can't fold.
	err      error
	silenced bool // see Service.Silence

	buf      []byte // the record that is being proposed
	held     bool   // buf was not taken and is proposed again
	refused  bool   // and that was logged
	again    time.Duration
	proposal uint64
	// lazyUntil is when the events that were put off are proposed, or 0.
	lazyUntil time.Duration
	acks      ackDelay
	// awaited: a client may be waiting for the response to a queued event. deferred: the last record may wait for a
	// publish.
	awaited, deferred bool
	// answers wait for their records, in the order of the events: first those of the records in proposed, each with its
	// number of answers, then gathered ones that have no record yet.
	answers  container.Deque[answer]
	proposed container.Deque[proposed]
	gathered int

	position     wal.Sequence // the last record folded
	sinceBytes   int          // folded since the last checkpoint
	sinceRecords int
	snapshotSize int
}

// proposed is a record on its way.
type proposed struct {
	id      uint64
	answers int
}

// answer is an ACK or NACK that is answered when its record has committed.
type answer struct {
	client  Client
	req     uint64
	op      protocol.Op
	unknown uint32        // of ACK_RANGES: the messages that were not in flight
	con     *consumer     // of ACK_RANGES
	limit   time.Duration // until when its record may wait, see ackDelay
	// since is, for an ACK, a sample: when the message was published, in Unix milliseconds; 0 = none. For a NACK of nacked's
	// partition it is the sequence.
	since  uint64
	nacked *reader
}

func newLedgerLog(journal int, seed uint64, room *ledger.Room) *ledgerLog {
	return &ledgerLog{journal: journal, book: ledger.NewBook(rand.NewPCG(seed, uint64(journal)), room)}
}

// later has the client answered when everything that is queued now has committed.
func (l *ledgerLog) later(a answer) {
	l.answers.Push(a)
	if l.gathered == 0 || a.limit < l.acks.due {
		l.acks.due = a.limit
	}
	l.gathered++
	l.awaited = l.awaited || a.op != protocol.OpAckRanges // clients that wait for a confirmation send ACK
}

// propose sends what has gathered to the journal.
func (d *Loop) propose(l *ledgerLog) {
	for l.err == nil && l.mayPropose() {
		if !l.held {
			if l.putOff(d.now) {
				return
			}
			deferrable := l.deferrable()
			l.buf = l.book.AppendRecord(l.buf[:0], d.wallMs)
			l.awaited = l.awaited && l.book.Pending()
			if len(l.buf) == 0 {
				d.withdrawn(l)
				return
			}
			l.deferred = deferrable
			l.acks.proposed(d.now)
		}
		if l.held = false; l.again > d.now {
			l.held = true
			return
		}
		d.unflushed.own = true
		if err := l.submit(d.s.cfg.Log); err != nil {
			// The events are in the record now, so it is kept. A journal that has failed for good ends the broker.
			if !l.refused {
				d.log.Warn("the journal refused a ledger record; retrying", logevent.LedgerWriteRefused.Attr(), slog.Int("journal", l.journal), slog.Any("err", err))
			}
			l.held, l.refused, l.again = true, true, d.now+proposePause
			return
		}
		l.refused = false
		l.proposal++
		p := proposed{id: l.proposal}
		if !l.book.Pending() {
			p.answers, l.gathered = l.gathered, 0
		}
		l.proposed.Push(p)
	}
}

// deferrable reports whether the queued events may wait to share the flush of a publish.
func (l *ledgerLog) deferrable() bool { return !l.awaited && l.book.Deferrable() }

// mayPropose reports whether another record may be proposed. One that cannot wait may exceed maxProposals, because the
// journal may be holding those before it.
func (l *ledgerLog) mayPropose() bool {
	n := l.proposed.Len()
	return n < maxProposals || n == maxProposals && l.deferred && l.book.Pending() && !l.deferrable()
}

// submit hands buf to the journal.
func (l *ledgerLog) submit(log port.Log) error {
	if deferring, ok := log.(port.DeferringLog); ok && l.deferred {
		return deferring.ProposeDeferrable(l.journal, l.proposal+1, l.buf)
	}
	return log.ProposeLedger(l.journal, l.proposal+1, l.buf)
}

// withdrawn answers those whose events were withdrawn by a move of the cursor, behind those who wait for records on their way.
func (d *Loop) withdrawn(l *ledgerLog) {
	if l.proposed.Len() > 0 {
		l.proposed.Back().answers += l.gathered
	} else {
		d.settle(l, l.gathered, 0)
	}
	l.gathered = 0
}

// putOff reports whether the queued events wait for more; see deliverDelay and ackDelay.
func (l *ledgerLog) putOff(now time.Duration) bool {
	until := cmp.Or(l.lazyUntil, now+deliverDelay)
	if l.gathered > 0 {
		until = min(until, l.acks.due)
	}
	l.lazyUntil = 0
	if now < until && l.book.Pending() && (l.gathered == 0 && l.book.OnlyDelivers(deliverRuns) ||
		l.gathered > 0 && l.gathered < maxDelayedAcks && l.deferrable()) {
		l.lazyUntil = until
	}
	return l.lazyUntil != 0
}

// fold applies the ledger entries of a committed round and answers what waited for them.
func (d *Loop) fold(r *wal.Round) {
	l := d.ledger
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Ledger {
			continue
		}
		var rec wal.Record
		for data := r.Data(e); len(data) > 0; {
			data = data[wal.PeekRecord(data, &rec):]
			d.foldRecord(l, &rec)
		}
		if d.s.awaited {
			d.host.Summon()
		}
	}
}

func (d *Loop) foldRecord(l *ledgerLog, rec *wal.Record) {
	if l.err != nil {
		return
	}
	l.position = rec.Sequence
	l.sinceRecords++
	l.sinceBytes += len(rec.Value)
	if err := l.book.Apply(rec.Value, d.now, &l.fx); err != nil {
		d.distrust(l, fmt.Errorf("ledger record %d of journal %d: %w", rec.Sequence, l.journal, err))
		return
	}
	d.effects(l)
	if l.proposed.Len() > 0 && l.proposed.Front().id == rec.ProducerSeq {
		d.settle(l, l.proposed.Pop().answers, 0)
	} else if len(d.tables.writes) > 0 {
		d.tables.committed(rec.ProducerSeq)
	}
}

// distrust stops the deliveries of a journal's partitions: going on could acknowledge what is not on record.
func (d *Loop) distrust(l *ledgerLog, err error) {
	l.err = err
	d.host.Troubled("the delivery ledger is inconsistent and delivery has stopped on its partitions: see the log and restart the broker")
	d.log.Error("the delivery ledger is inconsistent; delivery has stopped on its partitions. Keep the files, restart the broker and report a bug",
		logevent.LedgerInconsistent.Attr(), slog.Any("err", err))
	d.settle(l, l.answers.Len(), protocol.CodeInternal)
	l.gathered, l.lazyUntil = 0, 0
	d.tables.stall(protocol.CodeInternal, "")
}

// settle answers the n oldest: with OK, or with code.
func (d *Loop) settle(l *ledgerLog, n int, code protocol.ErrorCode) {
	for range n {
		a := l.answers.Pop()
		switch {
		case code == 0 && a.nacked != nil:
			d.letters.nackCommitted(&a)
			continue
		case code == 0 && a.con != nil:
			d.frame = (&protocol.AckRangesResult{Unknown: a.unknown}).AppendOK(d.frame[:0])
			d.riders.reply(a.con, a.client, a.req, d.frame, d.real)
		default:
			d.answerNow(&a, code, "")
		}
		if a.since != 0 && code == 0 {
			d.latency.record(d.wallMs, a.since)
		}
	}
}

// effects carries out what the ledger asks for.
func (d *Loop) effects(l *ledgerLog) {
	for _, cur := range l.fx.Ready {
		if rd := d.s.groups.readerOf(cur.Key()); rd != nil {
			rd.adopt()
			d.wake(rd)
		}
	}
	for i := range l.fx.Exhausted {
		d.letters.exhausted(&l.fx.Exhausted[i])
	}
	for i := range l.fx.Parked {
		d.letters.parked(&l.fx.Parked[i])
	}
	l.fx.Reset()
}

// checkpointDue bounds what a start has to replay: the records since the last checkpoint have at most as many bytes as that
// had, or checkpointBytes.
func (l *ledgerLog) checkpointDue() bool {
	return l.sinceBytes >= max(checkpointBytes, l.snapshotSize) ||
		l.sinceRecords >= max(checkpointRecords, l.snapshotSize/checkpointPerRecord) ||
		l.book.ScheduledSinceSnapshot() >= max(checkpointScheduled, l.snapshotSize)
}

// checkpoint writes the cursors down, so that the records before need not be read again.
func (d *Loop) checkpoint(l *ledgerLog) {
	if l.err != nil || d.s.state.Quarantined || l.silenced {
		return
	}
	data := l.book.AppendSnapshot(make([]byte, 0, l.snapshotSize+l.snapshotSize/8), d.now, d.wallMs)
	l.snapshotSize = len(data)
	d.s.cfg.Store.SaveSnapshot(l.journal, wal.SnapshotCursors, uint64(l.position), data)
	l.sinceBytes, l.sinceRecords = 0, 0
}
