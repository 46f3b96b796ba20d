package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A group normally skips messages that exceed its maximum age while it chooses what to send. A group that is paused, or
// has no member or no credit, sends nothing. Its old messages would then pile up, count as due and hold back retention.
// Each loop therefore visits the readers of groups with a maximum age regularly, and skips their old messages without a
// consumer. This is the age sweep. It has to read each message, because the age of a delayed message counts from its
// due time, and only the record says whether the message was delayed.

const (
	// The interval between visits to a reader is a tenth of its group's maximum age, kept within these bounds.
	minAgeSweepInterval = time.Second
	maxAgeSweepInterval = 10 * time.Second
	// ageSweepRetryInterval is how soon a sweep continues when it has to wait for a disk read or a commit.
	ageSweepRetryInterval = 25 * time.Millisecond
	// ageSweepTurnBytes bounds the work that all age sweeps together may do in one turn of the loop.
	ageSweepTurnBytes = 512 << 10
)

// ageSweeper schedules the sweeps of one loop.
type ageSweeper struct {
	clock       *turnTime
	groups      groupTable
	state       *State
	visitTimers container.TimerHeap[*ageSweep] // when to visit each reader next, in monotonic time
}

// startVisits schedules regular visits to a reader if its group has a maximum age. The visits end when that setting is
// removed.
func (x *ageSweeper) startVisits(rd *groupReader) {
	if rd.group.maxAgeMs > 0 && !rd.hasAgeSweep {
		rd.hasAgeSweep = true
		x.visitTimers.Add(x.nextVisitAt(rd), &ageSweep{rd: rd})
	}
}

// nextVisitAt returns the monotonic time of the reader's next regular visit. The time is a multiple of the reader's
// interval, so that many readers are visited in the same turn.
func (x *ageSweeper) nextVisitAt(rd *groupReader) time.Duration {
	every := min(
		max((rd.group.cursorOptions.MaxAge/10).Truncate(time.Second), minAgeSweepInterval), maxAgeSweepInterval,
	)
	return x.clock.monotonicNow.Truncate(every) + every
}

// tick makes the visits that are due, as far as the turn's budget allows.
func (x *ageSweeper) tick() {
	for budget := ageSweepTurnBytes; budget > 0; budget -= unsentMessageBudgetBytes {
		w, ok := x.visitTimers.PopDue(x.clock.monotonicNow)
		switch {
		case !ok:
			return
		case x.groups.readerOf(w.rd.cur.Key()) != w.rd, w.rd.group.maxAgeMs == 0:
			w.rd.hasAgeSweep = false
		case x.state.FrozenReason == "" && x.state.FailureReason == "" && w.skipOldMessages(&budget):
			pause := ageSweepRetryInterval
			if budget <= 0 {
				pause = 1 // continue in the next turn, after the other readers
			}
			x.visitTimers.Add(x.clock.monotonicNow+pause, w)
		default:
			x.visitTimers.Add(x.nextVisitAt(w.rd), w)
		}
	}
}

// ageSweep is the state that the age sweep keeps for one reader between visits.
type ageSweep struct {
	rd *groupReader
	// deliveredAtLastVisit is how many deliveries the cursor had made at the time of the last visit.
	deliveredAtLastVisit uint64
	// The sweep makes three walks: through the messages that wait for delivery, through those that wait for their
	// delay, and through those that the cursor has not reached. Each field holds the message at which its walk last
	// stopped. That message is not read again until it is old enough to be skipped.
	waitingWalkStop, deferredWalkStop, unreachedWalkStop unexpiredMessage
	// needsQuickRevisit is set if the current visit has skipped a message or is waiting for a disk read.
	needsQuickRevisit bool
}

// unexpiredMessage is a message that had not reached the maximum age when the sweep read it. Its age counts from
// ageFromMs, in Unix milliseconds.
type unexpiredMessage struct {
	seq       ledger.Sequence
	ageFromMs uint64
}

// skipOldMessages skips the reader's messages that exceed the maximum age, and reports whether it should be called
// again soon.
func (w *ageSweep) skipOldMessages(budget *int) bool {
	rd, d := w.rd, w.rd.loop
	before := w.deliveredAtLastVisit
	w.deliveredAtLastVisit = rd.cur.Stats().Delivered
	if w.deliveredAtLastVisit != before || !w.mayRun() {
		return false // a group that is delivering skips its old messages itself
	}
	w.needsQuickRevisit = false
	list := ledger.WaitlistOf(rd.cur)
	seq, ok := list.NextWaiting(0)
	for ok && !mutant.Is("expired-holds-key") && w.skipReachedIfTooOld(seq, &w.waitingWalkStop, budget) {
		seq, ok = list.NextWaiting(seq + 1)
	}
	seq, ok = list.NextDeferred(d.leaseNow)
	for ok && w.skipReachedIfTooOld(seq, &w.deferredWalkStop, budget) {
		seq, ok = list.NextDeferred(d.leaseNow)
	}
	d.delayScheduler.adoptParcelsAndFireDue(rd)
	for more := true; more && rd.maySkipFresh(); {
		more = w.advancePastUnreached(rd.cur.Next(), budget)
	}
	if !w.needsQuickRevisit && (rd.group.paused || len(rd.group.members) == 0) {
		rd.releaseColdReads()
	}
	return w.needsQuickRevisit || *budget <= 0
}

func (w *ageSweep) mayRun() bool {
	rd, g := w.rd, w.rd.group
	// After a change of leader, a message that seems to wait may be running on a member that has not resumed its lease
	// yet. The sweep must not skip such a message.
	return rd.cur.Recorded() && rd.loop.ledger.fatalErr == nil && !rd.part.quarantined && !rd.backingOff &&
		!g.settingsUnconfirmed && !g.disconnectedMembers.awaitsResumes(rd.loop.monotonicNow)
}

// skipReachedIfTooOld handles a message that the cursor has reached but not finished. It skips the message if it is too
// old or no longer stored, and reports whether it did.
func (w *ageSweep) skipReachedIfTooOld(seq ledger.Sequence, young *unexpiredMessage, budget *int) bool {
	rd, d := w.rd, w.rd.loop
	switch kind, _ := w.seekRecord(seq, young, budget); {
	case kind == logread.NeedsLoad:
		return false
	case kind == logread.Removed:
		rd.cur.Discard(seq)
	case kind == logread.RecordFound && !w.isTooOld(dueMs(&d.currentRecord.Record)):
		*young = unexpiredMessage{seq, dueMs(&d.currentRecord.Record)}
		return false
	default:
		d.skipMessages(rd, seq, 1)
	}
	w.needsQuickRevisit = true
	return true
}

// advancePastUnreached moves the cursor past seq, the next message that it has not reached, and perhaps past later
// ones. It reports whether the walk may continue. It stops at a message that was stored less than the maximum age ago.
// A delayed message can be stored earlier and still not be too old. Such a message is set aside until it is due, so
// that the sweep can reach the old messages after it.
func (w *ageSweep) advancePastUnreached(seq ledger.Sequence, budget *int) bool {
	rd, d := w.rd, w.rd.loop
	kind, end := w.seekRecord(seq, &w.unreachedWalkStop, budget)
	rec := &d.currentRecord.Record
	switch {
	case kind == logread.NeedsLoad:
		return false
	case kind == logread.Removed:
		w.needsQuickRevisit = true
		return d.dropRemovedMessage(rd, seq, end)
	case kind != logread.RecordFound:
		*budget -= rd.skipGap(seq, end)
		w.needsQuickRevisit = true
		return true
	case !w.isTooOld(rec.TimestampMs):
		w.unreachedWalkStop = unexpiredMessage{seq, rec.TimestampMs}
		return false
	case rec.DelayMs > 0 && d.delayScheduler.addDelayedToSpan(rd, seq, &d.currentRecord) > 0:
	case d.skipUnwanted(rd, seq) > 0:
	case rd.group.cursorOptions.Ordered && !ledger.WaitlistOf(rd.cur).OnlyDropping():
		// Stop here. An ordered group can set a delayed message aside only if no earlier message is unfinished.
		return false
	case !rd.cur.MayDefer(seq):
		return false
	default:
		d.deferMessage(rd, seq, max(d.remainingDelay(rd, seq), time.Millisecond))
	}
	*budget -= int(min(rd.cur.Next()-seq, maxSkippedAtOnce)) * skipBudgetBytes
	w.needsQuickRevisit = true
	return true
}

// seekRecord sets Loop.currentRecord to the record of seq, or returns the kind and the end of the gap that contains
// seq. It returns NeedsLoad if the walk has to stop, because a disk read is needed, the budget is used up, or the
// message is known to be too young.
func (w *ageSweep) seekRecord(
	seq ledger.Sequence, young *unexpiredMessage, budget *int,
) (logread.SeekResult, wal.Sequence) {
	if *budget <= 0 || (seq == young.seq && !w.isTooOld(young.ageFromMs)) {
		return logread.NeedsLoad, 0
	}
	*budget -= skipBudgetBytes
	kind, end := w.rd.part.KnownGapAt(wal.Sequence(seq))
	if kind != logread.Removed && kind != logread.Compacted {
		kind, end = w.rd.seek(seq, &w.rd.loop.currentRecord)
	}
	w.needsQuickRevisit = w.needsQuickRevisit || kind == logread.NeedsLoad
	return kind, end
}

func (w *ageSweep) isTooOld(sinceMs uint64) bool {
	d := w.rd.loop
	return w.rd.group.isTooOld(sinceMs, d.wallMs, d.service.cfg.Clock)
}
