package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A cursor keeps a few delayed messages in its ledger window ("deferred") and the rest in spans ("scheduled"; see
// ledger.Span). A span is a range of sequences and does not list its messages, which are stored only in the partition.
// Shortly before a span's first message is due, the loop reads the range into a dueIndex. It then "fires" the messages,
// which moves them into the window, as they become due.

const (
	// spanIndexLeadMs is how long before its first due time a span is read.
	spanIndexLeadMs = 5000
	// clockSetBackToleranceMs is how far a timestamp may be ahead of the wall clock before the clock is taken to have
	// been set back.
	clockSetBackToleranceMs = 5000
	// A reader that waits for a span sets its timer to at least minTimerWait, and to at most maxTimerWait because the
	// wall clock may be changed.
	minTimerWait = 10 * time.Millisecond
	maxTimerWait = 10 * time.Second
	// spanFireDelayMs is how long spans wait for deferred messages with the same due time, whose deadlines the ledger
	// rounds up.
	spanFireDelayMs = 20
	// maxClockJitter is how much the offset between the monotonic and the wall clock may shrink before the wall clock
	// is assumed to have been set.
	maxClockJitter = 50 * time.Millisecond
	// spanAddBudgetBytes is charged to the turn's byte budget for each message that is added to a span.
	// maxAddedToSpanPerStep bounds how many one call of addDelayedToSpan adds.
	spanAddBudgetBytes    = 64
	maxAddedToSpanPerStep = 1024
)

// timerLimits are the sizes that shape spans, indexes and parcels.
type timerLimits struct {
	// A cursor with deferredSoftLimit deferred messages puts further ones into spans if they have at least
	// softMinDelayMs to wait. At deferredHardLimit, or at loopDeferredLimit in the whole loop, the threshold is
	// hardMinDelayMs. A span is sealed when it first fires, so the threshold also bounds how often a new one begins.
	deferredSoftLimit, deferredHardLimit, loopDeferredLimit int
	softMinDelayMs, hardMinDelayMs                          uint64
	// Spans end at multiples of spanAlignment, so that groups can share their indexes. It is a power of two.
	spanAlignment ledger.Sequence
	// maxFiredPerStep is the most messages that a cursor fires at once.
	maxFiredPerStep int
	// dueIndexKeyBudget is the budget for indexes, at 8 bytes per key. The loops divide it, but each gets at least a
	// quarter.
	dueIndexKeyBudget int
	parcelBytes       int
}

var (
	defaultTimerLimits = timerLimits{
		deferredSoftLimit: 1 << 10, deferredHardLimit: 1 << 15, loopDeferredLimit: 1 << 17, softMinDelayMs: 60_000,
		hardMinDelayMs: 1000,
		spanAlignment:  1 << 16, maxFiredPerStep: 1024, dueIndexKeyBudget: 2 << 20, parcelBytes: 256 << 10,
	}
	// tinyTimerLimits lets a test reach every path with a few hundred messages and delays of a second.
	tinyTimerLimits = timerLimits{
		deferredSoftLimit: 1, deferredHardLimit: 4, loopDeferredLimit: 16, softMinDelayMs: 400, hardMinDelayMs: 50,
		spanAlignment: 64, maxFiredPerStep: 4, dueIndexKeyBudget: 16, parcelBytes: 2 << 10,
	}
)

// delayScheduler keeps the delayed messages of one loop's readers in spans, and fires them when they are due.
type delayScheduler struct {
	limits        timerLimits
	clock         *turnTime
	groups        groupTable
	ids           *deliveryIDs
	scans         *scanner
	readerWakeups *timerHeap[*groupReader] // the loop wakes these readers at their real times
	spansEnabled  func() bool
	// resumeReader continues a reader that has waited for a span's range to be read. If err is set, the read failed at
	// that sequence.
	resumeReader func(rd *groupReader, at wal.Sequence, err error)

	indexes dueIndexes
	// readersToExpire holds the readers whose cursors still have messages that the partition no longer stores. A
	// message cannot be dropped while it is in flight or awaits a commit, so tick tries again after a delay.
	readersToExpire timerHeap[*groupReader]
	// monotonicWallOffset is the largest recent offset of the monotonic clock from the wall clock; see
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

// TimersEnabled reports whether the feature level allows spans and parcels. Any goroutine may call it.
func (s *Service) TimersEnabled() bool {
	return s.cfg.Topics.FeatureLevel() >= feature.TimerStore.Level
}

// tick tries again to drop removed messages from the cursors in readersToExpire, and discards unused indexes.
func (t *delayScheduler) tick() {
	for rd, ok := t.readersToExpire.popDue(t.clock.monotonicNow); ok; rd, ok = t.readersToExpire.popDue(t.clock.monotonicNow) {
		rd.inReadersToExpire = false
		if t.groups.readerOf(rd.cur.Key()) == rd {
			t.dropRemovedMessages(rd)
		}
	}
	t.indexes.tick(t.clock.monotonicNow)
}

// nextDeadline returns when tick or the scanner has something to do, in real time, or 0.
func (t *delayScheduler) nextDeadline() time.Duration {
	if t.scans.runnable() {
		return max(t.clock.monotonicNow, 1)
	}
	return earliest(t.indexes.sweepAt, t.readersToExpire.nextDeadline())
}

// addDelayedToSpan adds the delayed message seq, whose record is hit, to a span, along with the following messages that
// belong there too. It returns the cost to the turn's budget, or 0 if seq does not belong in a span.
func (t *delayScheduler) addDelayedToSpan(rd *groupReader, seq ledger.Sequence, hit *logread.Hit) (cost int) {
	rec, cur := &hit.Record, rd.cur
	if seq != cur.Next() {
		return 0
	}
	for room := min(cur.FreshRoom(), maxAddedToSpanPerStep); ; {
		// The clock was set back; remainingDelay bounds the wait instead.
		if rec.TimestampMs > t.clock.wallMs+clockSetBackToleranceMs {
			cur.CloseSpan()
			return cost
		}
		due := dueMs(rec)
		if !cur.SpanTakes(due) && !t.maybeStartDelayedSpan(rd, due) {
			return cost
		}
		count := min(int(ledgerSeq(rec.Last())-cur.Next()+1), room)
		count = cur.Schedule(count, ledger.DeliveryID(t.ids.take(uint32(count))), rec.TimestampMs, due)
		cost += count * spanAddBudgetBytes
		if room -= count; room == 0 || !hit.Advance() || rec.DelayMs == 0 ||
			!rd.part.Continues(rec, wal.Sequence(cur.Next())) {
			return cost
		}
	}
}

// maybeStartDelayedSpan begins a span for the cursor's next message if that is better than deferring it, and reports
// whether it did.
func (t *delayScheduler) maybeStartDelayedSpan(rd *groupReader, dueMs uint64) bool {
	cur, l, least := rd.cur, &t.limits, uint64(0)
	switch own, all := cur.Resident(); {
	case own >= l.deferredHardLimit || all >= l.loopDeferredLimit:
		least = t.clock.wallMs + l.hardMinDelayMs
	case own >= l.deferredSoftLimit:
		least = t.clock.wallMs + l.softMinDelayMs
	default:
		return false
	}
	until := cur.Next() | (l.spanAlignment - 1)
	if purged := ledgerSeq(rd.part.lastPurged); cur.Next() <= purged {
		until = min(until, purged)
	}
	return dueMs >= least && t.spansEnabled() && cur.OpenSpan(until, least)
}

// adoptParcelsAndFireDue adopts parcels and fires due spans. It is called before a reader's next message is chosen, and
// again when there is none.
func (t *delayScheduler) adoptParcelsAndFireDue(rd *groupReader) {
	rd.adoptParcels()
	if rd.cur.HasSpans() && !rd.backingOff {
		t.fireDueMessages(rd)
	}
}

// fireDueMessages moves due messages from the reader's spans to its window. If it has to wait, the reader is woken
// afterwards.
func (t *delayScheduler) fireDueMessages(rd *groupReader) {
	cur := rd.cur
	room := min(cur.FireRoom(t.clock.leaseNow), t.limits.maxFiredPerStep)
	if room == 0 || rd.orderedFireScan != nil {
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
			t.awaitSpan(rd, due+1-wallMs)
			break
		}
		if !cur.Seal(&s) {
			return
		}
		x := t.indexOf(rd, &s)
		if x == nil {
			break
		}
		fired, oldest, next := x.appendDue(&s, wallMs, room, t.indexes.scratchDueSeqs[:0])
		t.indexes.scratchDueSeqs = fired
		if mutant.Is("span-ends-early") && len(fired) > 0 {
			oldest = 0
		}
		cur.Fire(&s, fired, oldest, next)
		room -= max(len(fired), 1)
	}
	// Build the indexes of the earliest spans ahead of time, so that firing does not wait for the disk.
	for i := range 3 {
		if s, ok := cur.DueSpan(i); ok && s.Next.DueMs() <= t.clock.wallMs+spanIndexLeadMs && !cur.Growing(&s) {
			t.indexOf(rd, &s)
		}
	}
}

// awaitSpan wakes the reader in time to read, and then to fire, a span that is due in leftMs.
func (t *delayScheduler) awaitSpan(rd *groupReader, leftMs uint64) {
	if leftMs > spanIndexLeadMs {
		leftMs -= spanIndexLeadMs
	}
	wait := time.Duration(min(leftMs, uint64(maxTimerWait.Milliseconds()))) * time.Millisecond
	t.wakeAfter(rd, max(wait, minTimerWait))
}

// wakeAfter wakes the reader after a time, unless it will be woken sooner.
func (t *delayScheduler) wakeAfter(rd *groupReader, after time.Duration) {
	if at := t.clock.monotonicNow + after; rd.wakeAt <= t.clock.monotonicNow || at < rd.wakeAt {
		rd.wakeAt = at
		t.readerWakeups.add(at, rd)
	}
}

// fireOldestMessages fires a span's oldest messages whether or not they are due. Those that are not will be deferred.
func (t *delayScheduler) fireOldestMessages(rd *groupReader, s ledger.Span, room int) {
	if !rd.cur.Seal(&s) {
		return
	}
	var fired []ledger.Sequence
	oldest := ledger.Sequence(0)
	rd.orderedFireScan = &delayedScan{part: rd.part, next: wal.Sequence(s.Oldest), last: wal.Sequence(s.Last)}
	rd.orderedFireScan.visit = func(rec *wal.Record) bool {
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
	rd.orderedFireScan.done = func(err error) {
		from := rd.orderedFireScan.next
		rd.orderedFireScan = nil
		if err == nil {
			rd.cur.Fire(&s, fired, oldest, s.Next)
		}
		t.resumeReader(rd, from, err)
	}
	t.scans.start(rd.orderedFireScan)
}

// dropRemovedRetryInterval is how soon dropRemovedMessages is repeated for a cursor that could not drop all removed
// messages.
const dropRemovedRetryInterval = 50 * time.Millisecond

// dropRemovedMessages drops the removed messages of one reader. Those that are in flight, or in a ledger record that is
// not committed yet, cannot be dropped now, so it repeats until none is left.
func (t *delayScheduler) dropRemovedMessages(rd *groupReader) {
	oldest := ledgerSeq(rd.part.Retained())
	rd.cur.Expire(oldest)
	rd.adoptParcels()
	if !rd.inReadersToExpire && !rd.cur.Expired(oldest) {
		rd.inReadersToExpire = true
		t.readersToExpire.add(t.clock.monotonicNow+dropRemovedRetryInterval, rd)
	}
}
