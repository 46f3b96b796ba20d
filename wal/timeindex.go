package wal

import (
	"errors"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Producers' timestamps are in no order, so each entry of a segment's index has a bound on those of its records. A
// lookup passes over the entries whose bound is too early.

const (
	// TimeBoundLen is the length in bytes of an encoded TimeBound.
	TimeBoundLen = format.TimeBoundLen
	// Unindexed is the TimeLookup.ScanTo of a range that extends to the partition's end.
	Unindexed = noSequence

	// maxTimeLookupIndexes bounds the segment indexes that one TimeLookup loads.
	maxTimeLookupIndexes = 64
)

// TimeBound is an upper bound on the timestamps that Kafka consumers get for some records.
type TimeBound = format.TimeBound

// DecodeTimeBound decodes the first TimeBoundLen bytes of b.
func DecodeTimeBound(b []byte) TimeBound { return format.DecodeTimeBound(b) }

// TimeLookup makes a ReadRequest search for a timestamp as Kafka consumers get it, from ReadRequest.From on, instead of
// reading records. The result is the first range that may have a match, which the caller scans.
type TimeLookup struct {
	// AtLeastMs is the earliest time that matches, in Unix milliseconds.
	AtLeastMs int64
	// AppendTime is set if the topic has LogAppendTime.
	AppendTime bool

	// The range is from Next up to ScanTo, and may be empty. A further lookup can begin at ScanTo.
	Next, ScanTo Sequence
	// SkippedMs bounds the timestamps before Next. It is at least -1.
	SkippedMs int64
}

// Begin sets the results to those of a lookup that has ruled out nothing.
func (q *TimeLookup) Begin(from Sequence) {
	q.Next, q.ScanTo, q.SkippedMs = from, Unindexed, format.NoTime
}

// Skip passes over the sequences up to end if their bound rules out a match, and reports whether it did. Otherwise they
// become the range to scan.
func (q *TimeLookup) Skip(bound TimeBound, end Sequence) bool {
	q.ScanTo = end
	latestMs := bound.LatestMs(q.AppendTime)
	if !bound.Known() || latestMs >= q.AtLeastMs {
		return false
	}
	q.Next, q.SkippedMs = end, max(q.SkippedMs, latestMs)
	return true
}

// timeLookupTask is a TimeLookup in progress.
type timeLookupTask struct {
	*TimeLookup
	read        *readTask
	indexesLeft int
}

// lookUpTime serves a read that has a TimeLookup.
func lookUpTime(read *readTask) {
	t := &timeLookupTask{TimeLookup: read.req.Times, read: read, indexesLeft: maxTimeLookupIndexes}
	t.Begin(read.from)
	t.advance()
}

// advance searches from Next on, until it needs an index or is finished.
func (t *timeLookupTask) advance() {
	st := t.read.st
	for st != nil && st.isServed() && len(st.segs) > 0 && t.Next < st.readableNext {
		i, end := st.segmentOf(t.Next), st.readableNext
		if i+1 < len(st.segs) {
			end = min(end, st.segs[i+1].base)
		}
		switch {
		case i < 0: // the caller's read finds out what has become of these records
			t.finish(end)
		case t.Skip(st.segs[i].times, end):
			continue
		case t.indexesLeft == 0:
			t.finish(t.Next)
		default:
			t.indexesLeft--
			t.searchSegment(st.segs[i], end)
		}
		return
	}
	t.finish(Unindexed)
}

// searchSegment searches the sequences of seg from Next up to end.
func (t *timeLookupTask) searchSegment(seg *segment, end Sequence) {
	sf := &t.read.s.sideFiles
	sf.loadIndex(seg, func(x *format.SegIndex, err error) {
		switch {
		case err != nil:
			t.read.fail(err)
		case slices.ContainsFunc(x.Entries, lacksTimes):
			t.indexesLeft = 0 // one scan is enough work for a lookup
			sf.addTimes(seg, x, func(err error) { t.afterScan(seg, end, err) })
		case t.skipEntries(x.Entries, end):
			if x == seg.index {
				for i := range x.Entries {
					seg.times.Merge(x.Entries[i].Times)
				}
			}
			t.advance()
		default:
			t.finish(t.ScanTo)
		}
	})
}

func (t *timeLookupTask) afterScan(seg *segment, end Sequence, err error) {
	switch {
	case errors.Is(err, ErrCorrupt), !seg.st.isServed(): // the caller's read confirms and reports it
		t.finish(end)
	case err != nil:
		t.read.finish(err)
	default:
		t.searchSegment(seg, end)
	}
}

// skipEntries reports whether a segment's entries rule out all sequences from Next up to end.
func (t *timeLookupTask) skipEntries(entries []format.IndexEntry, end Sequence) bool {
	next := sort.Search(len(entries), func(i int) bool { return entries[i].Sequence > t.Next })
	for ; t.Next < end; next++ {
		entryEnd := end
		if next < len(entries) {
			entryEnd = min(end, entries[next].Sequence)
		}
		if next == 0 || !t.Skip(entries[next-1].Times, entryEnd) {
			return false
		}
	}
	return true
}

func (t *timeLookupTask) finish(scanTo Sequence) {
	t.ScanTo = scanTo
	t.read.finish(nil)
}
