package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A group skips the messages beyond its maximum age when it chooses what to send. While it sends nothing, because it
// has no member or credit or is paused, they would pile up, count as due and hold back retention. So each loop visits
// the readers of such groups regularly, and skips those messages without a consumer. It reads them as a delivery would,
// since only its record tells whether a message was delayed, and therefore how old it is.

const (
	// A reader is visited every tenth of its maximum age, within these bounds.
	minAgeSweepInterval = time.Second
	maxAgeSweepInterval = 10 * time.Second
	// ageSweepPause is the time between the steps of a sweep that waits for a read or a commit.
	ageSweepPause = 25 * time.Millisecond
	// ageSweepTurnBytes is the budget of a turn for all its sweeps.
	ageSweepTurnBytes = 512 << 10
)

// ageSweeper schedules the sweeps of one loop.
type ageSweeper struct {
	clock  *turnTime
	groups groupTable
	state  *State
	visits timerHeap[*ageSweep] // by real time
}

// watch begins to visit a reader if its group has a maximum age. The visits end when it has none any more.
func (x *ageSweeper) watch(rd *groupReader) {
	if rd.group.maxAgeMs > 0 && !rd.hasAgeSweep {
		rd.hasAgeSweep = true
		x.visits.add(x.nextVisit(rd), &ageSweep{rd: rd})
	}
}

// nextVisit returns a multiple of the reader's interval, so that many readers share a turn.
func (x *ageSweeper) nextVisit(rd *groupReader) time.Duration {
	every := min(max((rd.group.opts.MaxAge/10).Truncate(time.Second), minAgeSweepInterval), maxAgeSweepInterval)
	return x.clock.monotonicNow.Truncate(every) + every
}

// tick makes the visits that are due, as far as the turn's budget allows.
func (x *ageSweeper) tick() {
	for budget := ageSweepTurnBytes; budget > 0; budget -= unsentMessageBudgetBytes {
		w, ok := x.visits.popDue(x.clock.monotonicNow)
		switch {
		case !ok:
			return
		case x.groups.readerOf(w.rd.cur.Key()) != w.rd, w.rd.group.maxAgeMs == 0:
			w.rd.hasAgeSweep = false
		case x.state.Frozen == "" && x.state.Failed == "" && w.visit(&budget):
			pause := ageSweepPause
			if budget <= 0 {
				pause = 1 // in the next turn, after the other readers
			}
			x.visits.add(x.clock.monotonicNow+pause, w)
		default:
			x.visits.add(x.nextVisit(w.rd), w)
		}
	}
}

// ageSweep is what the visits of one reader remember.
type ageSweep struct {
	rd *groupReader
	// deliveries is the cursor's count at the last visit.
	deliveries uint64
	// The message at which each walk last stopped. It is not read again until it is old enough.
	waiting, deferred, fresh youngMessage
	// unfinished is set if the current visit has skipped something or waits for a read.
	unfinished bool
}

// youngMessage is a message that was not too old. Its age counts from sinceMs.
type youngMessage struct {
	seq     ledger.Sequence
	sinceMs uint64
}

// visit skips what is too old, and reports whether it should be repeated soon.
func (w *ageSweep) visit(budget *int) bool {
	rd, d := w.rd, w.rd.loop
	before := w.deliveries
	w.deliveries = rd.cur.Stats().Delivered
	if w.deliveries != before || !w.mayRun() {
		return false // deliveries do the skipping
	}
	w.unfinished = false
	list := ledger.WaitlistOf(rd.cur)
	seq, ok := list.NextWaiting(0)
	for ok && !mutant.Is("expired-holds-key") && w.skipOpen(seq, &w.waiting, budget) {
		seq, ok = list.NextWaiting(seq + 1)
	}
	seq, ok = list.NextDeferred(d.leaseNow)
	for ok && w.skipOpen(seq, &w.deferred, budget) {
		seq, ok = list.NextDeferred(d.leaseNow)
	}
	d.delays.adoptParcelsAndFireDue(rd)
	for more := true; more && w.mayOpenFresh(); {
		more = w.passFresh(rd.cur.Next(), budget)
	}
	if !w.unfinished && (rd.group.paused || len(rd.group.members) == 0) {
		rd.releaseColdReads()
	}
	return w.unfinished || *budget <= 0
}

func (w *ageSweep) mayRun() bool {
	rd, g := w.rd, w.rd.group
	// A message that seems to wait may be running on a member that has yet to resume its lease.
	return rd.cur.Recorded() && rd.loop.ledger.err == nil && !rd.part.damaged && !rd.backingOff && !g.withheld &&
		!g.disconnected.mayResume(rd.loop.monotonicNow)
}

func (w *ageSweep) mayOpenFresh() bool {
	cur := w.rd.cur
	return cur.Next() <= cur.Last() && !cur.Skipping() && !(w.rd.group.opts.Ordered && cur.HasSpans()) &&
		ledger.WaitlistOf(cur).HasCapacity()
}

// skipOpen skips an open message if it is too old or no longer stored, and reports whether it did.
func (w *ageSweep) skipOpen(seq ledger.Sequence, young *youngMessage, budget *int) bool {
	rd, d := w.rd, w.rd.loop
	switch kind, _ := w.read(seq, young, budget); {
	case kind == logread.Pending:
		return false
	case kind == logread.Removed:
		rd.cur.Discard(seq)
	case kind == logread.Record && !w.tooOld(dueMs(&d.currentRecord.Record)):
		*young = youngMessage{seq, dueMs(&d.currentRecord.Record)}
		return false
	default:
		d.skipMessages(rd, seq, 1)
	}
	w.unfinished = true
	return true
}

// passFresh moves the cursor past the fresh message seq, and perhaps more, unless it was stored too recently. It
// reports whether it did. A delayed message that is not too old is kept, so that it does not shield those after it.
func (w *ageSweep) passFresh(seq ledger.Sequence, budget *int) bool {
	rd, d := w.rd, w.rd.loop
	kind, end := w.read(seq, &w.fresh, budget)
	rec := &d.currentRecord.Record
	switch {
	case kind == logread.Pending:
		return false
	case kind == logread.Removed:
		w.unfinished = true
		return d.dropRemovedMessage(rd, seq, end)
	case kind != logread.Record:
		*budget -= rd.skipGap(seq, end)
	case !w.tooOld(rec.TimestampMs):
		w.fresh = youngMessage{seq, rec.TimestampMs}
		return false
	case rec.DelayMs > 0 && d.delays.addDelayedToSpan(rd, seq, &d.currentRecord) > 0:
	case d.skipUnwanted(rd, seq) > 0:
	case rd.group.opts.Ordered && !ledger.WaitlistOf(rd.cur).OnlyDropping(): // it defers only its oldest message
		return false
	case !rd.cur.MayDefer(seq):
		return false
	default:
		d.deferMessage(rd, seq, max(d.remainingDelay(rd, seq), time.Millisecond))
	}
	*budget -= int(min(rd.cur.Next()-seq, maxSkippedPerStep)) * skipBudgetBytes
	w.unfinished = true
	return true
}

// read sets the loop's currentRecord to that of seq, or returns the gap that seq is in. It returns Pending if the walk
// has to stop: for a read, for the budget, or because the message is known to be young.
func (w *ageSweep) read(seq ledger.Sequence, young *youngMessage, budget *int) (logread.Kind, wal.Sequence) {
	if *budget <= 0 || (seq == young.seq && !w.tooOld(young.sinceMs)) {
		return logread.Pending, 0
	}
	*budget -= skipBudgetBytes
	kind, end := w.rd.part.Gap(wal.Sequence(seq))
	if kind != logread.Removed && kind != logread.Compacted {
		kind, end = w.rd.seek(seq, &w.rd.loop.currentRecord)
	}
	w.unfinished = w.unfinished || kind == logread.Pending
	return kind, end
}

func (w *ageSweep) tooOld(sinceMs uint64) bool {
	d := w.rd.loop
	return w.rd.group.tooOld(sinceMs, d.wallMs, d.s.cfg.Clock)
}
