package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A cursor's window holds the unfinished messages that the cursor tracks individually. A few delayed messages wait
// there, and are called "deferred". The rest are kept in spans (ledger.Span), and are called "scheduled". A span is a
// range of sequences and does not list its messages, which are stored only in the partition. Shortly before a span's
// first message is due, the loop reads the span's range into a dueIndex. As the messages become due, the loop "fires"
// them, which means that it moves them into the window.

const (
	// spanIndexLeadMs is how early the loop builds the dueIndex for a span of delayed messages, counted back from the
	// span's first due time.
	spanIndexLeadMs = 5000
	// clockSetBackToleranceMs is how far a timestamp may be ahead of the wall clock before the clock is taken to have
	// been set back.
	clockSetBackToleranceMs = 5000
	// minSpanWait and maxSpanWait bound how long a reader sleeps while it waits for a span to become due. The upper
	// bound makes the reader notice a change of the wall clock.
	minSpanWait = 10 * time.Millisecond
	maxSpanWait = 10 * time.Second
	// spanFireDelayMs postpones the delayed messages in spans while the cursor also tracks delayed messages
	// individually. The ledger rounds up the deadlines of the individual ones, so a span's message could otherwise
	// overtake one with the same due time.
	spanFireDelayMs = 20
	// maxClockJitter is how much the offset between the monotonic and the wall clock may shrink before the wall clock
	// is assumed to have been set.
	maxClockJitter = 50 * time.Millisecond
	// spanAddBudgetBytes is charged to the turn's byte budget for each message that is added to a span.
	// maxAddedToSpanPerCall bounds how many one call of addDelayedToSpan adds.
	spanAddBudgetBytes    = 64
	maxAddedToSpanPerCall = 1024
)

// delayLimits are the thresholds and size limits for spans, due indexes and parcels.
type delayLimits struct {
	// These limits decide when a cursor stops tracking delayed messages individually ("deferred") and starts a span.
	// From deferredSoftLimit deferred messages on, a message starts a span if it has at least softLimitMinDelayMs left
	// to wait. The minimum is only hardLimitMinDelayMs once the cursor has deferredHardLimit deferred messages, or the
	// whole loop has loopDeferredLimit. A span stops growing when its first message is due, so the minimum delays also
	// limit how often a new span begins.
	deferredSoftLimit, deferredHardLimit, loopDeferredLimit int
	softLimitMinDelayMs, hardLimitMinDelayMs                uint64
	// Spans end at multiples of spanAlignment, so that different groups get spans with the same range and can share a
	// dueIndex. It is a power of two.
	spanAlignment ledger.Sequence
	// maxFiredPerCall is the most messages that a cursor moves from its spans to its window at once.
	maxFiredPerCall int
	// dueIndexKeyBudget is how many keys, of 8 bytes each, all due indexes together may hold. It is divided among the
	// loops, but each loop gets at least a quarter of it.
	dueIndexKeyBudget int
	maxParcelBytes    int
}

var (
	defaultDelayLimits = delayLimits{
		deferredSoftLimit: 1 << 10, deferredHardLimit: 1 << 15, loopDeferredLimit: 1 << 17, softLimitMinDelayMs: 60_000,
		hardLimitMinDelayMs: 1000,
		spanAlignment:       1 << 16, maxFiredPerCall: 1024, dueIndexKeyBudget: 2 << 20, maxParcelBytes: 256 << 10,
	}
	// tinyDelayLimits lets a test reach every code path with a few hundred messages and delays of a second.
	tinyDelayLimits = delayLimits{
		deferredSoftLimit: 1, deferredHardLimit: 4, loopDeferredLimit: 16,
		softLimitMinDelayMs: 400, hardLimitMinDelayMs: 50,
		spanAlignment: 64, maxFiredPerCall: 4, dueIndexKeyBudget: 16, maxParcelBytes: 2 << 10,
	}
)

// delayScheduler manages the delayed messages of one loop's readers. It groups them into spans, which are ranges of
// sequences, and makes them deliverable when they are due.
type delayScheduler struct {
	limits           delayLimits
	clock            *turnTime
	groups           groupTable
	deliveryIDIssuer *deliveryIDIssuer
	scanner          *logread.DelayedScanner
	readerWakeups    *container.TimerHeap[*groupReader] // points to Loop.readerWakeups, which uses monotonic time
	// resumeReader continues a reader that has waited for a span's range to be read. If err is set, the parameter at is
	// the sequence at which the read failed.
	resumeReader func(rd *groupReader, at wal.Sequence, err error)

	indexes dueIndexes
	// dropRetryTimers holds the readers whose cursors still have messages that the partition no longer stores. A
	// message cannot be dropped while it is in flight or awaits a commit, so tick tries again after a delay.
	dropRetryTimers container.TimerHeap[*groupReader]
	// monotonicWallOffset is the largest recent value of the monotonic clock minus the wall clock; see
	// correctWallClockRounding.
	monotonicWallOffset time.Duration
}

// correctWallClockRounding corrects a remaining delay for the wall clock being read in whole milliseconds. Otherwise,
// of two messages with the same due time, the one deferred later could get the earlier deadline.
func (t *delayScheduler) correctWallClockRounding(left time.Duration) time.Duration {
	gap := t.clock.monotonicNow - time.Duration(t.clock.wallMs)*time.Millisecond
	if gap > t.monotonicWallOffset || gap < t.monotonicWallOffset-maxClockJitter {
		t.monotonicWallOffset = gap
	}
	return left + t.monotonicWallOffset - gap
}

// tick tries again to drop removed messages from the cursors in dropRetryTimers, and discards unused indexes.
func (t *delayScheduler) tick() {
	for rd, ok := t.dropRetryTimers.PopDue(t.clock.monotonicNow); ok; rd, ok =
		t.dropRetryTimers.PopDue(t.clock.monotonicNow) {
		rd.hasDropRetryTimer = false
		if t.groups.readerOf(rd.cur.Key()) == rd {
			t.dropRemovedMessages(rd)
		}
	}
	t.indexes.tick(t.clock.monotonicNow)
}

// nextDeadline returns the monotonic time at which tick or the scanner next has work, or 0 if there is none.
func (t *delayScheduler) nextDeadline() time.Duration {
	if t.scanner.HasRunnableScan() {
		return max(t.clock.monotonicNow, 1)
	}
	return container.EarlierDeadline(t.indexes.nextSweepAt, t.dropRetryTimers.NextDeadline())
}

// addDelayedToSpan adds the delayed message seq to a span (ledger.Span), along with the following messages that belong
// there too. hit holds the record of seq. It returns the cost to the turn's budget, or 0 if seq does not belong in a
// span.
func (t *delayScheduler) addDelayedToSpan(rd *groupReader, seq ledger.Sequence, hit *logread.Hit) (cost int) {
	rec, cur := &hit.Record, rd.cur
	if seq != cur.Next() {
		return 0
	}
	for room := min(cur.FreshRoom(), maxAddedToSpanPerCall); ; {
		// A timestamp this far ahead means that the wall clock was set back. Leave the message out of the span. It is
		// then tracked individually, and remainingDelay limits its wait.
		if rec.TimestampMs > t.clock.wallMs+clockSetBackToleranceMs {
			cur.CloseSpan()
			return cost
		}
		due := dueMs(rec)
		if !cur.SpanTakes(due) && !t.maybeStartDelayedSpan(rd, due) {
			return cost
		}
		count := min(int(ledgerSeq(rec.Last())-cur.Next()+1), room)
		count = cur.Schedule(count, ledger.DeliveryID(t.deliveryIDIssuer.take(uint32(count))), rec.TimestampMs, due)
		cost += count * spanAddBudgetBytes
		if room -= count; room == 0 || !hit.Advance() || rec.DelayMs == 0 ||
			!rd.part.IsVisibleRecordAt(rec, wal.Sequence(cur.Next())) {
			return cost
		}
	}
}

// maybeStartDelayedSpan begins a span with the cursor's next message, and reports whether it did. It does so only if
// many messages are deferred already and this one has long enough to wait; see delayLimits.
func (t *delayScheduler) maybeStartDelayedSpan(rd *groupReader, dueMs uint64) bool {
	cur, l, least := rd.cur, &t.limits, uint64(0)
	switch own, all := cur.Resident(); {
	case own >= l.deferredHardLimit || all >= l.loopDeferredLimit:
		least = t.clock.wallMs + l.hardLimitMinDelayMs
	case own >= l.deferredSoftLimit:
		least = t.clock.wallMs + l.softLimitMinDelayMs
	default:
		return false
	}
	until := cur.Next() | (l.spanAlignment - 1)
	if purged := ledgerSeq(rd.part.lastPurgedSeq); cur.Next() <= purged {
		until = min(until, purged)
	}
	return dueMs >= least && cur.OpenSpan(until, least)
}

// adoptParcelsAndFireDue makes the reader's due delayed messages deliverable. It first calls adoptParcels, so that
// messages in parcels are included. It is called before the reader's next message is chosen, and again if there was
// none.
func (t *delayScheduler) adoptParcelsAndFireDue(rd *groupReader) {
	rd.adoptParcels()
	if rd.cur.HasSpans() && !rd.backingOff {
		t.fireDueMessages(rd)
	}
}

// fireDueMessages makes the due messages in the reader's spans deliverable, by moving them to the cursor's window. If a
// span is not due or not indexed yet, it arranges for the reader to be woken later.
func (t *delayScheduler) fireDueMessages(rd *groupReader) {
	cur := rd.cur
	room := min(cur.FireRoom(t.clock.leaseNow), t.limits.maxFiredPerCall)
	if room == 0 || rd.oldestDelayedScan != nil {
		return
	}
	if s, ok := cur.BlockingSpan(); ok {
		t.fireOldestMessages(rd, s, room)
		return
	}
	// After the wall clock was set back, due times may be years away. Move such messages to the window, where none
	// waits longer than its delay.
	if s := cur.NewestSpan(); s.StoredMs > t.clock.wallMs+clockSetBackToleranceMs {
		if deferred, _ := cur.Resident(); deferred < ledger.MaxDeferred/2 {
			t.fireOldestMessages(rd, s, room)
			return
		}
	}
	wallMs := t.clock.wallMs
	if deferred, _ := cur.Resident(); deferred > 0 {
		wallMs -= spanFireDelayMs
	}
	if mutant.Is("fired-early") {
		wallMs += 1000
	}
	for room > 0 {
		s, ok := cur.DueSpan(0)
		if !ok {
			return
		}
		if due := s.Next.DueMs(); due >= wallMs {
			t.scheduleSpanWakeup(rd, due+1-wallMs)
			break
		}
		if !cur.Seal(&s) {
			return
		}
		x := t.dueIndexIfBuilt(rd, &s)
		if x == nil {
			break
		}
		fired, oldest, next := x.appendDueSeqs(&s, wallMs, room, t.indexes.scratchDueSeqs[:0])
		t.indexes.scratchDueSeqs = fired
		if mutant.Is("span-ends-early") && len(fired) > 0 {
			oldest = 0
		}
		cur.Fire(&s, fired, oldest, next)
		room -= max(len(fired), 1)
	}
	// Build the indexes of the earliest spans ahead of time, so that their messages need not wait for the disk once
	// they are due.
	for i := range 3 {
		if s, ok := cur.DueSpan(i); ok && s.Next.DueMs() <= t.clock.wallMs+spanIndexLeadMs && !cur.Growing(&s) {
			t.dueIndexIfBuilt(rd, &s)
		}
	}
}

// scheduleSpanWakeup schedules a wake-up for a reader whose earliest span is due in leftMs. The reader is woken
// spanIndexLeadMs early to build the span's index, and then again when the span is due.
func (t *delayScheduler) scheduleSpanWakeup(rd *groupReader, leftMs uint64) {
	if leftMs > spanIndexLeadMs {
		leftMs -= spanIndexLeadMs
	}
	wait := time.Duration(min(leftMs, uint64(maxSpanWait.Milliseconds()))) * time.Millisecond
	t.wakeAfter(rd, max(wait, minSpanWait))
}

// wakeAfter schedules a wake-up of the reader once the given duration has passed, unless an earlier one is already
// scheduled.
func (t *delayScheduler) wakeAfter(rd *groupReader, after time.Duration) {
	if at := t.clock.monotonicNow + after; rd.wakeAt <= t.clock.monotonicNow || at < rd.wakeAt {
		rd.wakeAt = at
		t.readerWakeups.Add(at, rd)
	}
}

// fireOldestMessages moves a span's lowest sequences to the cursor's window, whether or not they are due. The cursor
// then tracks them individually, and those that are not due yet keep waiting. The parameter room is the most messages
// to move.
func (t *delayScheduler) fireOldestMessages(rd *groupReader, s ledger.Span, room int) {
	if !rd.cur.Seal(&s) {
		return
	}
	var fired []ledger.Sequence
	oldest := ledger.Sequence(0)
	rd.oldestDelayedScan = &logread.DelayedScan{
		Partition: &rd.part.Partition, NextSeq: wal.Sequence(s.Oldest), LastSeq: wal.Sequence(s.Last),
	}
	rd.oldestDelayedScan.Visit = func(rec *wal.Record) bool {
		for seq := max(ledgerSeq(rec.Sequence), s.Oldest); seq <= min(ledgerSeq(rec.Last()), s.Last); seq++ {
			switch {
			case !s.Holds(seq, dueMs(rec)):
			case len(fired) == room:
				oldest = seq
				return false
			default:
				fired = append(fired, seq)
			}
		}
		return true
	}
	rd.oldestDelayedScan.Done = func(err error) {
		from := rd.oldestDelayedScan.NextSeq
		rd.oldestDelayedScan = nil
		if err == nil {
			rd.cur.Fire(&s, fired, oldest, s.Next)
		}
		t.resumeReader(rd, from, err)
	}
	t.scanner.Start(rd.oldestDelayedScan)
}

// dropRemovedRetryInterval is how soon dropRemovedMessages is repeated for a cursor that could not drop all removed
// messages.
const dropRemovedRetryInterval = 50 * time.Millisecond

// dropRemovedMessages makes the reader's cursor drop the messages that retention or a purge has removed. A message
// cannot be dropped while it is in flight or in an uncommitted ledger record, so the call is repeated on a timer until
// no removed message is left.
func (t *delayScheduler) dropRemovedMessages(rd *groupReader) {
	oldest := ledgerSeq(rd.part.RetainedFrom())
	if rd.group.limitsInFlight {
		// Nobody may be left to finish a saved lease, which would keep its slot until it expires.
		ledger.SavedLeasesOf(rd.cur, t.clock.leaseNow, t.clock.wallMs).ReleaseBefore(oldest)
	}
	rd.cur.Expire(oldest)
	rd.adoptParcels()
	if !rd.hasDropRetryTimer && !rd.cur.Expired(oldest) {
		rd.hasDropRetryTimer = true
		t.dropRetryTimers.Add(t.clock.monotonicNow+dropRemovedRetryInterval, rd)
	}
}
