package delivery

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// indexSweepEvery is how often indexes that no group can use are dropped.
	indexSweepEvery = 5 * time.Second
	// indexOverhead is an index's fixed cost, in keys. Each index may keep 1/minIndexShare of the budget.
	indexOverhead = 32
	minIndexShare = 1 << 17
	// maxUnsorted is how many keys an index collects before it discards the later half.
	maxUnsorted = 1 << 17
)

// dueIndex lists the delayed messages of a range in the order of their turns. It is a cache: all groups with a span of
// that range share it, and when memory is short it keeps only the earliest turns, after which the range is read again.
type dueIndex struct {
	indexRange
	// keys are all turns from from up to, and excluding, until.
	keys        []ledger.Turn
	from, until ledger.Turn
	// oldestLater is the lowest sequence whose turn is until or later, 0 if there is none.
	oldestLater ledger.Sequence

	// scan is nil once the range has been read. waiting is empty while it is suspended after an error.
	scan    *scan
	waiting []*reader
}

type indexRange struct {
	part        *partition
	first, last ledger.Sequence
	// adopted spans must not use an index that was read from segments, which had more delayed messages than the parcel.
	adopted bool
}

func (x *dueIndex) covers(s *ledger.Span) bool {
	return s.First == x.first && s.Last == x.last && s.Adopted == x.adopted && x.from <= s.Next && s.Next < x.until
}

func (x *dueIndex) sequence(turn ledger.Turn) ledger.Sequence {
	return (&ledger.Span{First: x.first}).Sequence(turn)
}

func (x *dueIndex) add(rec *wal.Record) bool {
	s := ledger.Span{First: x.first}
	for seq := max(sequence(rec.Sequence), x.first); seq <= min(sequence(rec.Last()), x.last); seq++ {
		switch turn := s.Turn(seq, dueMs(rec)); {
		case turn < x.from:
		case turn >= x.until:
			x.leaveOut(seq)
		default:
			if x.keys = append(x.keys, turn); len(x.keys) == maxUnsorted {
				slices.Sort(x.keys)
				x.cut(maxUnsorted / 2)
			}
		}
	}
	return true
}

func (x *dueIndex) leaveOut(seq ledger.Sequence) {
	if x.oldestLater == 0 || seq < x.oldestLater {
		x.oldestLater = seq
	}
}

// cut keeps the first n keys, which are sorted.
func (x *dueIndex) cut(n int) {
	if n >= len(x.keys) {
		return
	}
	for _, turn := range x.keys[n:] {
		x.leaveOut(x.sequence(turn))
	}
	x.until, x.keys = x.keys[n], slices.Clone(x.keys[:n])
}

// due appends to fired, by sequence, the span's earliest messages that were due before wallMs, up to most. oldest and
// next describe the others, for Cursor.Fire.
func (x *dueIndex) due(s *ledger.Span, wallMs uint64, most int, fired []ledger.Sequence) (
	_ []ledger.Sequence, oldest ledger.Sequence, next ledger.Turn,
) {
	i, _ := slices.BinarySearch(x.keys, s.Next)
	rest := x.keys[i:]
	for ; len(rest) > 0; rest = rest[1:] {
		seq := x.sequence(rest[0])
		if seq < s.Oldest {
			continue
		}
		if len(fired) == most || rest[0].DueMs() >= wallMs {
			break
		}
		fired = append(fired, seq)
	}
	slices.Sort(fired)
	if next = x.until; len(rest) > 0 {
		next = rest[0]
	}
	if x.oldestLater != 0 {
		oldest = max(x.oldestLater, s.Oldest)
	}
	for ; len(rest) > 0 && oldest != s.Oldest; rest = rest[1:] {
		if seq := x.sequence(rest[0]); seq >= s.Oldest && (oldest == 0 || seq < oldest) {
			oldest = seq
		}
	}
	return fired, oldest, next
}

// lowestUse returns the earliest turn that a group may still look up, or false if the index covers no group's span.
func (x *dueIndex) lowestUse() (lowest ledger.Turn, used bool) {
	lowest = ledger.LastTurn
	for _, rd := range x.part.readers {
		if s, ok := rd.cur.SpanAt(x.first); ok && x.covers(&s) {
			lowest = min(lowest, s.Next)
		}
	}
	return lowest, lowest != ledger.LastTurn
}

// dueIndexes are the indexes of a loop.
type dueIndexes struct {
	all     []*dueIndex
	byRange map[indexRange][]*dueIndex
	// cost and budget count keys. If many small indexes exceed the budget, excess postpones the next shrink.
	cost, budget, excess int
	sweepAt              time.Duration
	fired                []ledger.Sequence // scratch
}

// indexOf returns the index for a sealed span, or nil and wakes the reader once the index is built.
func (t *delays) indexOf(rd *reader, s *ledger.Span) *dueIndex {
	xs, key := &t.indexes, indexRange{rd.part, s.First, s.Last, s.Adopted}
	var x *dueIndex
	if i := slices.IndexFunc(xs.byRange[key], func(x *dueIndex) bool { return x.covers(s) }); i >= 0 {
		x = xs.byRange[key][i]
	} else {
		x = t.newIndex(key, s.Next)
	}
	if x.scan == nil {
		return x
	}
	if len(x.waiting) == 0 {
		t.scans.start(x.scan)
	}
	if !slices.Contains(x.waiting, rd) {
		x.waiting = append(x.waiting, rd)
	}
	return nil
}

func (t *delays) newIndex(key indexRange, from ledger.Turn) *dueIndex {
	xs, x := &t.indexes, &dueIndex{indexRange: key, from: from, until: ledger.LastTurn}
	x.scan = &scan{part: key.part, next: wal.Sequence(key.first), last: wal.Sequence(key.last), visit: x.add}
	x.scan.done = func(err error) {
		waiting, at := x.waiting, x.scan.next
		if x.waiting = nil; err == nil {
			slices.Sort(x.keys)
			x.scan = nil
			if xs.cost += cap(x.keys) + indexOverhead; xs.cost > xs.budget+xs.excess {
				xs.shrink()
			}
		}
		for _, rd := range waiting {
			t.resume(rd, at, err)
		}
	}
	if xs.byRange == nil {
		xs.byRange, xs.sweepAt = make(map[indexRange][]*dueIndex), t.clock.real+indexSweepEvery
	}
	xs.all, xs.byRange[key] = append(xs.all, x), append(xs.byRange[key], x)
	return x
}

func (xs *dueIndexes) tick(real time.Duration) {
	if xs.sweepAt == 0 || real < xs.sweepAt {
		return
	}
	xs.sweepAt = real + indexSweepEvery
	if xs.sweep(); len(xs.all) == 0 {
		*xs = dueIndexes{budget: xs.budget}
	}
}

// sweep drops the indexes, and the early keys, that no group can use any more.
func (xs *dueIndexes) sweep() {
	xs.cost = 0
	xs.all = slices.DeleteFunc(xs.all, func(x *dueIndex) bool {
		lowest, used := x.lowestUse()
		switch {
		case !used && len(x.waiting) == 0:
			others := slices.DeleteFunc(xs.byRange[x.indexRange], func(o *dueIndex) bool { return o == x })
			if xs.byRange[x.indexRange] = others; len(others) == 0 {
				delete(xs.byRange, x.indexRange)
			}
			return true
		case x.scan == nil:
			if i, _ := slices.BinarySearch(x.keys, lowest); len(x.keys)-i < cap(x.keys)/2 {
				x.from, x.keys = lowest, slices.Clone(x.keys[i:])
			}
			xs.cost += cap(x.keys) + indexOverhead
		}
		return false
	})
}

// shrink gets the indexes to three quarters of the budget by giving each an equal share.
func (xs *dueIndexes) shrink() {
	if xs.sweep(); xs.cost > xs.budget/4*3 {
		share := max(xs.budget/4*3/len(xs.all), xs.budget/minIndexShare, 2)
		for _, x := range xs.all {
			if x.scan == nil {
				xs.cost -= cap(x.keys)
				x.cut(share)
				xs.cost += cap(x.keys)
			}
		}
	}
	xs.excess = max(xs.cost+xs.cost/4-xs.budget, 0)
}
