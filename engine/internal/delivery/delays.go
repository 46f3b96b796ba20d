package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A group keeps a few delayed messages in its ledger window and the rest in spans (see ledger.Span), which do not list
// them. The partition is the only place where each of them is stored. Shortly before a span's first message is due, the
// loop reads the span's range into a dueIndex, and then fires the messages back into the window as their times come.

const (
	// indexLeadMs is how long before its first due time a span is read.
	indexLeadMs = 5000
	// clockSlackMs is how far a timestamp may be ahead of the wall clock before the clock is taken to have been set
	// back.
	clockSlackMs = 5000
	// A reader looks at its spans at least every maxTimerWait, because the wall clock may be changed, and at most every
	// minTimerWait.
	minTimerWait = 10 * time.Millisecond
	maxTimerWait = 10 * time.Second
	// spanLagMs is how long spans wait for deferred messages with the same due time, whose deadlines the ledger rounds
	// up.
	spanLagMs = 20
	// maxClockJitter is how much the distance between the clocks may shrink before the wall clock is taken to have been
	// set.
	maxClockJitter = 50 * time.Millisecond
	// scheduleCost is what each message that is added to a span takes of a turn, in bytes, and scheduleRun how many are
	// added in a row.
	scheduleCost = 64
	scheduleRun  = 1024
)

// timerLimits are the sizes that shape spans, indexes and parcels.
type timerLimits struct {
	// A cursor with resident deferred messages schedules those with calmMs or more to wait. With crowded of them, or
	// with allResident in the loop, the threshold is crowdedMs. A span is sealed when it first fires, so the threshold
	// also bounds how often a new one begins.
	resident, crowded, allResident int
	calmMs, crowdedMs              uint64
	// block aligns spans, so that groups can share their indexes. It is a power of two.
	block ledger.Sequence
	// fire is the most messages that a cursor fires at once.
	fire int
	// indexKeys bounds the indexes of all loops together, at 8 bytes per key.
	indexKeys   int
	parcelBytes int
}

var (
	usualTimers = timerLimits{
		resident: 1 << 10, crowded: 1 << 15, allResident: 1 << 17, calmMs: 60_000, crowdedMs: 1000,
		block: 1 << 16, fire: 1024, indexKeys: 2 << 20, parcelBytes: 256 << 10,
	}
	// tinyTimers lets a test reach every path with a few hundred messages and delays of a second.
	tinyTimers = timerLimits{
		resident: 1, crowded: 4, allResident: 16, calmMs: 400, crowdedMs: 50,
		block: 64, fire: 4, indexKeys: 16, parcelBytes: 2 << 10,
	}
)

// delays keeps the delayed messages of one loop's readers in spans, and fires them when they are due.
type delays struct {
	limits       timerLimits
	clock        *turnTime
	groups       groupTable
	ids          *deliveryIDs
	scans        *scanner
	stalled      *agenda[*reader] // the loop wakes these readers at their real times
	spansEnabled func() bool
	// resume continues a reader that has waited for a span's range to be read, or for the error at a sequence.
	resume func(rd *reader, at wal.Sequence, err error)

	indexes dueIndexes
	// expiring has the readers with removed messages that are still to be dropped.
	expiring agenda[*reader]
	// clockGap is the largest recent distance from the wall clock to real time; see steady.
	clockGap time.Duration
}

// steady corrects what is left of a delay for the wall clock's missing fraction of a millisecond. Without that, a
// message could get an earlier deadline than one that was deferred before it for the same time.
func (t *delays) steady(left time.Duration) time.Duration {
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
func (t *delays) tick() {
	for rd, ok := t.expiring.due(t.clock.real); ok; rd, ok = t.expiring.due(t.clock.real) {
		if rd.expiring = false; t.groups.readerOf(rd.cur.Key()) == rd {
			t.expire(rd)
		}
	}
	t.indexes.tick(t.clock.real)
}

// next returns when tick or the scanner has something to do, in real time, or 0.
func (t *delays) next() time.Duration {
	if t.scans.runnable() {
		return max(t.clock.real, 1)
	}
	return earliest(t.indexes.sweepAt, t.expiring.next())
}

// schedule adds seq, whose record is hit and has a delay, to a span, and with it the messages that follow as far as
// they belong in one. It returns what that takes of a turn, or 0 if seq does not belong in a span.
func (t *delays) schedule(rd *reader, seq ledger.Sequence, hit *logread.Hit) (cost int) {
	rec, cur := &hit.Record, rd.cur
	if seq != cur.Next() {
		return 0
	}
	for room := min(cur.FreshRoom(), scheduleRun); ; {
		if rec.TimestampMs > t.clock.wallMs+clockSlackMs { // leftOfDelay corrects its wrong due time
			cur.CloseSpan()
			return cost
		}
		due := dueMs(rec)
		if !cur.SpanTakes(due) && !t.openSpan(rd, due) {
			return cost
		}
		count := min(int(sequence(rec.Last())-cur.Next()+1), room)
		count = cur.Schedule(count, ledger.DeliveryID(t.ids.take(uint32(count))), rec.TimestampMs, due)
		cost += count * scheduleCost
		if room -= count; room == 0 || !hit.Advance() || rec.DelayMs == 0 ||
			!rd.part.Continues(rec, wal.Sequence(cur.Next())) {
			return cost
		}
	}
}

// openSpan begins a span for the cursor's next message if that is better than deferring it.
func (t *delays) openSpan(rd *reader, dueMs uint64) bool {
	cur, l, least := rd.cur, &t.limits, uint64(0)
	switch own, all := cur.Resident(); {
	case own >= l.crowded || all >= l.allResident:
		least = t.clock.wallMs + l.crowdedMs
	case own >= l.resident:
		least = t.clock.wallMs + l.calmMs
	default:
		return false
	}
	until := cur.Next() | (l.block - 1)
	if purged := sequence(rd.part.purged); cur.Next() <= purged {
		until = min(until, purged)
	}
	return dueMs >= least && t.spansEnabled() && cur.OpenSpan(until, least)
}

// serve is called before a reader's next message is chosen, and again when there is none.
func (t *delays) serve(rd *reader) {
	if rd.adopt(); rd.cur.HasSpans() && !rd.paused {
		t.fire(rd)
	}
}

// fire moves due messages from the reader's spans to its window. Whatever it has to wait for wakes the reader.
func (t *delays) fire(rd *reader) {
	cur := rd.cur
	room := min(cur.FireRoom(t.clock.now), t.limits.fire)
	if room == 0 || rd.firing != nil {
		return
	}
	if s, ok := cur.BlockingSpan(); ok {
		t.fireInOrder(rd, s, room)
		return
	}
	// After the clock was set back, due times may be years off. The window holds no message beyond its delay.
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
		fired, oldest, next := x.due(&s, wallMs, room, t.indexes.fired[:0])
		if t.indexes.fired = fired; mutant.Is("span-ends-early") && len(fired) > 0 {
			oldest = 0
		}
		cur.Fire(&s, fired, oldest, next)
		room -= max(len(fired), 1)
	}
	for i := range 3 {
		if s, ok := cur.DueSpan(i); ok && s.Next.DueMs() <= t.clock.wallMs+indexLeadMs && !cur.Growing(&s) {
			t.indexOf(rd, &s)
		}
	}
}

// awaitSpan wakes the reader in time to read, and then to fire, a span that is due in leftMs.
func (t *delays) awaitSpan(rd *reader, leftMs uint64) {
	if leftMs > indexLeadMs {
		leftMs -= indexLeadMs
	}
	wait := time.Duration(min(leftMs, uint64(maxTimerWait.Milliseconds()))) * time.Millisecond
	t.wakeAfter(rd, max(wait, minTimerWait))
}

// wakeAfter wakes the reader after a time, unless it will be woken sooner.
func (t *delays) wakeAfter(rd *reader, after time.Duration) {
	if at := t.clock.real + after; rd.blocked <= t.clock.real || at < rd.blocked {
		rd.blocked = at
		t.stalled.add(at, rd)
	}
}

// fireInOrder fires a span's oldest messages whether or not they are due. Those that are not will be deferred.
func (t *delays) fireInOrder(rd *reader, s ledger.Span, room int) {
	if !rd.cur.Seal(&s) {
		return
	}
	var fired []ledger.Sequence
	oldest := ledger.Sequence(0)
	rd.firing = &scan{part: rd.part, next: wal.Sequence(s.Oldest), last: wal.Sequence(s.Last)}
	rd.firing.visit = func(rec *wal.Record) bool {
		for seq := max(sequence(rec.Sequence), s.Oldest); seq <= min(sequence(rec.Last()), s.Last); seq++ {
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
	rd.firing.done = func(err error) {
		from := rd.firing.next
		if rd.firing = nil; err == nil {
			rd.cur.Fire(&s, fired, oldest, s.Next)
		}
		t.resume(rd, from, err)
	}
	t.scans.start(rd.firing)
}

// expireAgain is how soon expire is repeated for a cursor that could not drop all removed messages.
const expireAgain = 50 * time.Millisecond

// expire drops the removed messages of one reader. Those that are in flight, or in a ledger record that is not
// committed yet, cannot be dropped now, so it repeats until none is left.
func (t *delays) expire(rd *reader) {
	oldest := sequence(rd.part.Retained())
	rd.cur.Expire(oldest)
	rd.adopt()
	if !rd.expiring && !rd.cur.Expired(oldest) {
		rd.expiring = true
		t.expiring.add(t.clock.real+expireAgain, rd)
	}
}
