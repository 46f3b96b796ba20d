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
	// indexLeadMs is how long before its first due time a span is read.
	indexLeadMs = 5000
	// clockSlackMs is how far a timestamp may be ahead of the wall clock before the clock is taken to have been set
	// back.
	clockSlackMs = 5000
	// A reader that waits for a span sets its timer to at least minTimerWait, and to at most maxTimerWait because the
	// wall clock may be changed.
	minTimerWait = 10 * time.Millisecond
	maxTimerWait = 10 * time.Second
	// spanLagMs is how long spans wait for deferred messages with the same due time, whose deadlines the ledger rounds
	// up.
	spanLagMs = 20
	// maxClockJitter is how much the offset between the monotonic and the wall clock may shrink before the wall clock
	// is assumed to have been set.
	maxClockJitter = 50 * time.Millisecond
	// scheduleCost is charged to the turn's byte budget for each message that is added to a span. maxScheduledPerStep
	// bounds how many one call of schedule adds.
	scheduleCost        = 64
	maxScheduledPerStep = 1024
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
	// maxFired is the most messages that a cursor fires at once.
	maxFired int
	// indexKeys is the budget for indexes, at 8 bytes per key. The loops divide it, but each gets at least a quarter.
	indexKeys   int
	parcelBytes int
}

var (
	defaultTimerLimits = timerLimits{
		deferredSoftLimit: 1 << 10, deferredHardLimit: 1 << 15, loopDeferredLimit: 1 << 17, softMinDelayMs: 60_000,
		hardMinDelayMs: 1000,
		spanAlignment:  1 << 16, maxFired: 1024, indexKeys: 2 << 20, parcelBytes: 256 << 10,
	}
	// tinyTimerLimits lets a test reach every path with a few hundred messages and delays of a second.
	tinyTimerLimits = timerLimits{
		deferredSoftLimit: 1, deferredHardLimit: 4, loopDeferredLimit: 16, softMinDelayMs: 400, hardMinDelayMs: 50,
		spanAlignment: 64, maxFired: 4, indexKeys: 16, parcelBytes: 2 << 10,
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
	// resume continues a reader that has waited for a span's range to be read. If err is set, the read failed at that
	// sequence.
	resume func(rd *groupReader, at wal.Sequence, err error)

	indexes dueIndexes
	// expiring has the readers with removed messages that are still to be dropped.
	expiring timerHeap[*groupReader]
	// clockGap is the largest recent offset of the monotonic clock from the wall clock; see correctRounding.
	clockGap time.Duration
}

// correctRounding corrects the remaining delay for the fraction of a millisecond that the wall clock reading lacks.
// Without that, a message could get an earlier deadline than one that was deferred before it for the same time.
func (t *delayScheduler) correctRounding(left time.Duration) time.Duration {
	gap := t.clock.real - time.Duration(t.clock.wallMs)*time.Millisecond
	if gap > t.clockGap || gap < t.clockGap-maxClockJitter {
		t.clockGap = gap
	}
	return left + t.clockGap - gap
}

// TimersEnabled reports whether the feature level allows spans and parcels. Any goroutine may call it.
func (s *Service) TimersEnabled() bool {
	return s.cfg.Topics.FeatureLevel() >= feature.TimerStore.Level
}

// tick repeats unfinished expiries and drops unused indexes.
func (t *delayScheduler) tick() {
	for rd, ok := t.expiring.popDue(t.clock.real); ok; rd, ok = t.expiring.popDue(t.clock.real) {
		rd.expiring = false
		if t.groups.readerOf(rd.cur.Key()) == rd {
			t.expireRemoved(rd)
		}
	}
	t.indexes.tick(t.clock.real)
}

// nextDeadline returns when tick or the scanner has something to do, in real time, or 0.
func (t *delayScheduler) nextDeadline() time.Duration {
	if t.scans.runnable() {
		return max(t.clock.real, 1)
	}
	return earliest(t.indexes.sweepAt, t.expiring.nextDeadline())
}

// schedule adds the delayed message seq, whose record is hit, to a span, along with the following messages that belong
// there too. It returns the cost to the turn's budget, or 0 if seq does not belong in a span.
func (t *delayScheduler) schedule(rd *groupReader, seq ledger.Sequence, hit *logread.Hit) (cost int) {
	rec, cur := &hit.Record, rd.cur
	if seq != cur.Next() {
		return 0
	}
	for room := min(cur.FreshRoom(), maxScheduledPerStep); ; {
		// The clock was set back; remainingDelay bounds the wait instead.
		if rec.TimestampMs > t.clock.wallMs+clockSlackMs {
			cur.CloseSpan()
			return cost
		}
		due := dueMs(rec)
		if !cur.SpanTakes(due) && !t.maybeStartDelayedSpan(rd, due) {
			return cost
		}
		count := min(int(ledgerSeq(rec.Last())-cur.Next()+1), room)
		count = cur.Schedule(count, ledger.DeliveryID(t.ids.take(uint32(count))), rec.TimestampMs, due)
		cost += count * scheduleCost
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

// advance adopts parcels and fires due spans. It is called before a reader's next message is chosen, and again when
// there is none.
func (t *delayScheduler) advance(rd *groupReader) {
	if rd.adoptParcels(); rd.cur.HasSpans() && !rd.backingOff {
		t.fire(rd)
	}
}

// fire moves due messages from the reader's spans to its window. If it has to wait, the reader is woken afterwards.
func (t *delayScheduler) fire(rd *groupReader) {
	cur := rd.cur
	room := min(cur.FireRoom(t.clock.now), t.limits.maxFired)
	if room == 0 || rd.orderedFireScan != nil {
		return
	}
	if s, ok := cur.BlockingSpan(); ok {
		t.fireInOrder(rd, s, room)
		return
	}
	// After the wall clock was set back, due times may be years away. Move such messages to the window, where none
	// waits longer than its delay.
	if s := cur.NewestSpan(); s.StoredMs > t.clock.wallMs+clockSlackMs {
		if deferred, _ := cur.Resident(); deferred < ledger.MaxDeferred/2 {
			t.fireInOrder(rd, s, room)
			return
		}
	}
	wallMs := t.clock.wallMs
	if deferred, _ := cur.Resident(); deferred > 0 {
		wallMs -= spanLagMs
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
		fired, oldest, next := x.appendDue(&s, wallMs, room, t.indexes.fired[:0])
		t.indexes.fired = fired
		if mutant.Is("span-ends-early") && len(fired) > 0 {
			oldest = 0
		}
		cur.Fire(&s, fired, oldest, next)
		room -= max(len(fired), 1)
	}
	// Build the indexes of the earliest spans ahead of time, so that firing does not wait for the disk.
	for i := range 3 {
		if s, ok := cur.DueSpan(i); ok && s.Next.DueMs() <= t.clock.wallMs+indexLeadMs && !cur.Growing(&s) {
			t.indexOf(rd, &s)
		}
	}
}

// awaitSpan wakes the reader in time to read, and then to fire, a span that is due in leftMs.
func (t *delayScheduler) awaitSpan(rd *groupReader, leftMs uint64) {
	if leftMs > indexLeadMs {
		leftMs -= indexLeadMs
	}
	wait := time.Duration(min(leftMs, uint64(maxTimerWait.Milliseconds()))) * time.Millisecond
	t.wakeAfter(rd, max(wait, minTimerWait))
}

// wakeAfter wakes the reader after a time, unless it will be woken sooner.
func (t *delayScheduler) wakeAfter(rd *groupReader, after time.Duration) {
	if at := t.clock.real + after; rd.wakeAt <= t.clock.real || at < rd.wakeAt {
		rd.wakeAt = at
		t.readerWakeups.add(at, rd)
	}
}

// fireInOrder fires a span's oldest messages whether or not they are due. Those that are not will be deferred.
func (t *delayScheduler) fireInOrder(rd *groupReader, s ledger.Span, room int) {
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
		t.resume(rd, from, err)
	}
	t.scans.start(rd.orderedFireScan)
}

// expireRetryInterval is how soon expireRemoved is repeated for a cursor that could not drop all removed messages.
const expireRetryInterval = 50 * time.Millisecond

// expireRemoved drops the removed messages of one reader. Those that are in flight, or in a ledger record that is not
// committed yet, cannot be dropped now, so it repeats until none is left.
func (t *delayScheduler) expireRemoved(rd *groupReader) {
	oldest := ledgerSeq(rd.part.Retained())
	rd.cur.Expire(oldest)
	rd.adoptParcels()
	if !rd.expiring && !rd.cur.Expired(oldest) {
		rd.expiring = true
		t.expiring.add(t.clock.real+expireRetryInterval, rd)
	}
}
