package delivery

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// indexSweepInterval is how often indexes that no group can use are dropped.
	indexSweepInterval = 5 * time.Second
	// indexOverheadKeys is the fixed memory cost of an index, expressed as a number of keys. The key budget divided by
	// minIndexKeysDivisor is how many keys an index may always keep when memory is short.
	indexOverheadKeys   = 32
	minIndexKeysDivisor = 1 << 17
	// maxUnsortedKeys is how many keys an index may collect while it is being built. At that limit it sorts them and
	// discards the half that is due later.
	maxUnsortedKeys = 1 << 17
)

// dueIndex lists the delayed messages in a range of a partition, in the order in which they become due. Its keys have
// the type ledger.Turn, which sorts by due time and then by sequence. An index is only a cache, and all groups that
// have a span with the same range share it. When memory is short it keeps only the earliest keys, and the range is read
// again once those keys are used up.
type dueIndex struct {
	dueIndexRange
	// keys has the key of every delayed message in the range whose key lies in [fromKey, untilKey).
	keys              []ledger.Turn
	fromKey, untilKey ledger.Turn
	// firstUnindexedSeq is the lowest sequence whose key is untilKey or later, or 0 if there is none.
	firstUnindexedSeq ledger.Sequence

	// scan is nil once the range has been read. readersAwaitingScan has the readers to resume then; it is empty while
	// the scan is suspended after an error.
	scan                *logread.DelayedScan
	readersAwaitingScan []*groupReader
}

type dueIndexRange struct {
	part        *partition
	first, last ledger.Sequence
	// fromParcel is set if the span's messages are in a parcel. Such a span must not use an index that was built from
	// the segments, because the segments had more delayed messages than the parcel kept.
	fromParcel bool
}

func (x *dueIndex) covers(s *ledger.Span) bool {
	return s.First == x.first && s.Last == x.last && s.Adopted == x.fromParcel && x.fromKey <= s.Next && s.Next < x.untilKey
}

func (x *dueIndex) sequenceOf(turn ledger.Turn) ledger.Sequence {
	return (&ledger.Span{First: x.first}).Sequence(turn)
}

func (x *dueIndex) add(rec *wal.Record) bool {
	s := ledger.Span{First: x.first}
	for seq := max(ledgerSeq(rec.Sequence), x.first); seq <= min(ledgerSeq(rec.Last()), x.last); seq++ {
		switch turn := s.Turn(seq, dueMs(rec)); {
		case turn < x.fromKey:
		case turn >= x.untilKey:
			x.noteUnindexed(seq)
		default:
			x.keys = append(x.keys, turn)
			if len(x.keys) == maxUnsortedKeys {
				slices.Sort(x.keys)
				x.truncate(maxUnsortedKeys / 2)
			}
		}
	}
	return true
}

func (x *dueIndex) noteUnindexed(seq ledger.Sequence) {
	if x.firstUnindexedSeq == 0 || seq < x.firstUnindexedSeq {
		x.firstUnindexedSeq = seq
	}
}

// truncate keeps the first n keys. The keys must be sorted.
func (x *dueIndex) truncate(n int) {
	if n >= len(x.keys) {
		return
	}
	for _, turn := range x.keys[n:] {
		x.noteUnindexed(x.sequenceOf(turn))
	}
	x.untilKey, x.keys = x.keys[n], slices.Clone(x.keys[:n])
}

// appendDueSeqs appends to the slice fired the span's messages that were due before wallMs, and sorts the result by
// sequence. If they exceed the limit in the parameter most, it takes the earliest ones. It also describes the messages
// that remain in the span, as Cursor.Fire requires: the result oldest is their lowest sequence, and the result next is
// their earliest key.
func (x *dueIndex) appendDueSeqs(s *ledger.Span, wallMs uint64, most int, fired []ledger.Sequence) (
	_ []ledger.Sequence, oldest ledger.Sequence, next ledger.Turn,
) {
	i, _ := slices.BinarySearch(x.keys, s.Next)
	rest := x.keys[i:]
	for ; len(rest) > 0; rest = rest[1:] {
		seq := x.sequenceOf(rest[0])
		if seq < s.Oldest {
			continue
		}
		if len(fired) == most || rest[0].DueMs() >= wallMs {
			break
		}
		fired = append(fired, seq)
	}
	slices.Sort(fired)
	if next = x.untilKey; len(rest) > 0 {
		next = rest[0]
	}
	if x.firstUnindexedSeq != 0 {
		oldest = max(x.firstUnindexedSeq, s.Oldest)
	}
	for ; len(rest) > 0 && oldest != s.Oldest; rest = rest[1:] {
		if seq := x.sequenceOf(rest[0]); seq >= s.Oldest && (oldest == 0 || seq < oldest) {
			oldest = seq
		}
	}
	return fired, oldest, next
}

// lowestNeededKey returns the earliest key that a group may still look up, or false if the index covers no group's
// span.
func (x *dueIndex) lowestNeededKey() (lowest ledger.Turn, used bool) {
	lowest = ledger.LastTurn
	for _, rd := range x.part.readers {
		if s, ok := rd.cur.SpanAt(x.first); ok && x.covers(&s) {
			lowest = min(lowest, s.Next)
		}
	}
	return lowest, lowest != ledger.LastTurn
}

// dueIndexes holds all due indexes of one loop, and limits their memory.
type dueIndexes struct {
	all     []*dueIndex
	byRange map[dueIndexRange][]*dueIndex
	// usedKeys is the memory that the indexes use and keyBudget is its limit, both counted in keys. Many small indexes
	// can exceed the budget even after a shrink. allowedExcessKeys is how far they may exceed it before the next
	// shrink.
	usedKeys, keyBudget, allowedExcessKeys int
	nextSweepAt                            time.Duration
	scratchDueSeqs                         []ledger.Sequence // reused for the result of appendDueSeqs
}

// dueIndexIfBuilt returns the index for a span of delayed messages that no longer grows. If the index is not built yet,
// it returns nil, and the reader is woken once the index is ready.
func (t *delayScheduler) dueIndexIfBuilt(rd *groupReader, s *ledger.Span) *dueIndex {
	xs, key := &t.indexes, dueIndexRange{rd.part, s.First, s.Last, s.Adopted}
	var x *dueIndex
	if i := slices.IndexFunc(xs.byRange[key], func(x *dueIndex) bool { return x.covers(s) }); i >= 0 {
		x = xs.byRange[key][i]
	} else {
		x = t.newIndex(key, s.Next)
	}
	if x.scan == nil {
		return x
	}
	if len(x.readersAwaitingScan) == 0 {
		t.scanner.Start(x.scan)
	}
	if !slices.Contains(x.readersAwaitingScan, rd) {
		x.readersAwaitingScan = append(x.readersAwaitingScan, rd)
	}
	return nil
}

func (t *delayScheduler) newIndex(key dueIndexRange, from ledger.Turn) *dueIndex {
	xs, x := &t.indexes, &dueIndex{dueIndexRange: key, fromKey: from, untilKey: ledger.LastTurn}
	x.scan = &logread.DelayedScan{
		Partition: &key.part.Partition, NextSeq: wal.Sequence(key.first), LastSeq: wal.Sequence(key.last), Visit: x.add,
	}
	x.scan.Done = func(err error) {
		waiting, at := x.readersAwaitingScan, x.scan.NextSeq
		x.readersAwaitingScan = nil
		if err == nil {
			slices.Sort(x.keys)
			x.scan = nil
			xs.usedKeys += cap(x.keys) + indexOverheadKeys
			if xs.usedKeys > xs.keyBudget+xs.allowedExcessKeys {
				xs.shrink()
			}
		}
		for _, rd := range waiting {
			t.resumeReader(rd, at, err)
		}
	}
	if xs.byRange == nil {
		xs.byRange, xs.nextSweepAt = make(map[dueIndexRange][]*dueIndex), t.clock.monotonicNow+indexSweepInterval
	}
	xs.all, xs.byRange[key] = append(xs.all, x), append(xs.byRange[key], x)
	return x
}

func (xs *dueIndexes) tick(real time.Duration) {
	if xs.nextSweepAt == 0 || real < xs.nextSweepAt {
		return
	}
	xs.nextSweepAt = real + indexSweepInterval
	xs.dropUnneeded()
	if len(xs.all) == 0 {
		*xs = dueIndexes{keyBudget: xs.keyBudget}
	}
}

// dropUnneeded drops the indexes, and the early keys, that no group can use any more.
func (xs *dueIndexes) dropUnneeded() {
	xs.usedKeys = 0
	xs.all = slices.DeleteFunc(xs.all, func(x *dueIndex) bool {
		lowest, used := x.lowestNeededKey()
		switch {
		case !used && len(x.readersAwaitingScan) == 0:
			others := slices.DeleteFunc(xs.byRange[x.dueIndexRange], func(o *dueIndex) bool { return o == x })
			xs.byRange[x.dueIndexRange] = others
			if len(others) == 0 {
				delete(xs.byRange, x.dueIndexRange)
			}
			return true
		case x.scan == nil:
			if i, _ := slices.BinarySearch(x.keys, lowest); len(x.keys)-i < cap(x.keys)/2 {
				x.fromKey, x.keys = lowest, slices.Clone(x.keys[i:])
			}
			xs.usedKeys += cap(x.keys) + indexOverheadKeys
		}
		return false
	})
}

// shrink reduces the indexes to three quarters of the budget by limiting each to the same number of keys.
func (xs *dueIndexes) shrink() {
	xs.dropUnneeded()
	if xs.usedKeys > xs.keyBudget/4*3 {
		share := max(xs.keyBudget/4*3/len(xs.all), xs.keyBudget/minIndexKeysDivisor, 2)
		for _, x := range xs.all {
			if x.scan == nil {
				xs.usedKeys -= cap(x.keys)
				x.truncate(share)
				xs.usedKeys += cap(x.keys)
			}
		}
	}
	xs.allowedExcessKeys = max(xs.usedKeys+xs.usedKeys/4-xs.keyBudget, 0)
}
