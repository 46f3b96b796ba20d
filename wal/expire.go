package wal

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Expiry asks which records of a topic exceed its retention limits. It belongs to the store until Done is called.
type Expiry struct {
	Topic uint16
	// BeforeMs is the time before which records have expired. 0 means no age limit.
	BeforeMs uint64
	// Bytes is how much of each partition's files is kept. 0 means no size limit.
	Bytes int64
	// RollMs, unless 0, rolls an active segment created before that time, so that occasional new records do not keep
	// old ones from expiring.
	RollMs uint64
	// Needed holds, by partition, the first sequence that must be kept, or 0. The store does not modify it.
	Needed []Sequence
	// NowMs is the current time on the clock of BeforeMs. If it is set, age follows the records' timestamps, and a
	// partition may begin inside a segment. If it is 0, age follows only the times at which this store created its
	// segments.
	NowMs uint64
	// KeepDelayed counts a delayed record's age from its due time, and exempts it from Bytes until NowMs has passed
	// that time. The record holds back its whole segment and all later ones.
	KeepDelayed bool
	// CopyAfterMs, unless 0, limits how long KeepDelayed holds a segment back. A segment that would be held for longer
	// expires like any other and is listed in Delayed, and the caller keeps its delayed records elsewhere. For expiry
	// by age, the limit is at least an eighth of the retention time.
	CopyAfterMs uint64
	// AwaitWriteback first waits, for a limited time, until the records that are only in the journal are in segments.
	// Bytes does not count them before that.
	AwaitWriteback bool
	// Done is called on the store's goroutine, possibly at once.
	Done func(*Expiry)

	// Found lists the partitions that can be trimmed, with their new first sequences.
	Found []Beginning
	// Held are the segments that exceed the limits and stay only because of Needed, by partition and then oldest first.
	Held []HeldSegment
	// Delayed are, with CopyAfterMs, the parts of Found that have delayed records, by partition and then oldest first.
	Delayed []DelayedRange
	// Incomplete says that the wait of AwaitWriteback has ended before the writeback.
	Incomplete bool
}

// DelayedRange is the part of a segment with delayed records that can be trimmed.
type DelayedRange struct {
	Partition uint16
	// First is its first sequence and Next the one after it.
	First, Next Sequence
	// DueMs is the latest due time in the segment. Records that are due before CutoffMs have expired.
	DueMs, CutoffMs uint64
	// BySize says that it exceeds the size limit.
	BySize bool
}

// HeldSegment is a segment that retention keeps for a consumer group.
type HeldSegment struct {
	Partition uint16
	// Next is the first sequence after the segment.
	Next Sequence
	// Bytes is the size of its file.
	Bytes int64
}

// Beginning is the sequence to which a partition can be trimmed.
type Beginning struct {
	Partition uint16
	First     Sequence
}

// expiryTask is an Expiry in progress. It handles one partition at a time.
type expiryTask struct {
	s          *Store
	req        *Expiry
	partitions []*stream
	// deadline ends the reading of records; it is 0 until the first read completes.
	deadline time.Duration
	// unreadablePartition is the partition whose last read failed. The next Expiry tries it again.
	unreadablePartition *stream
}

// Expire finds the records that exceed the limits in req, and then calls req.Done. It removes nothing.
func (s *Store) Expire(req *Expiry) {
	req.Found, req.Held, req.Delayed, req.Incomplete = nil, nil, nil, false
	e := &expiryTask{s: s, req: req}
	if int(req.Topic) < len(s.streams.messages) {
		e.partitions = slices.DeleteFunc(slices.Clone(s.streams.messages[req.Topic]), func(st *stream) bool { return st == nil })
	}
	if req.AwaitWriteback {
		s.expiryWaits.start(e)
		return
	}
	e.step()
}

// step evaluates partitions until one needs a read, or calls Done after the last one.
func (e *expiryTask) step() {
	for ; len(e.partitions) > 0; e.partitions = e.partitions[1:] {
		st := e.partitions[0]
		// Nothing expires in a partition that is quarantined, deleted or being reset.
		if e.s.err != nil || st.dropped || st.resetting || st.quarantineErr != nil || len(st.segs) == 0 {
			continue
		}
		if seg := e.segmentToInspect(st); seg != nil {
			e.readSizeAndAge(seg)
			return
		}
		if !e.tryFindFirstKept(st) {
			return
		}
	}
	e.req.Done(e.req)
}

// segmentToInspect returns a segment whose size or age matters and isn't known yet, nil if there is none.
func (e *expiryTask) segmentToInspect(st *stream) *segment {
	for i, seg := range st.segs {
		if e.req.Bytes > 0 && seg != st.active && seg.endOffset == 0 {
			return seg
		}
		if e.req.BeforeMs == 0 || i == 0 || (seg == st.active && st.writeOffset == 0) {
			continue
		}
		if seg.createdMs == 0 {
			return seg
		}
		if seg.createdMs >= e.req.BeforeMs && e.req.Bytes == 0 {
			break
		}
	}
	if a := st.active; a != nil && e.req.RollMs > 0 && st.writeOffset > 0 && a.createdMs == 0 {
		return a
	}
	return nil
}

// readSizeAndAge reads a segment's size and creation time and resumes the task. A failure skips the partition.
func (e *expiryTask) readSizeAndAge(seg *segment) {
	s := e.s
	failed := func() {
		e.partitions = e.partitions[1:]
		e.step()
	}
	s.files.acquire(seg, func(err error) {
		if err != nil {
			failed() // the next read of the segment reports it
			return
		}
		s.submit(ring.Op{Kind: ring.Stat, FD: seg.fd}, func(op *ring.Op) {
			size, slab := op.Size, s.allocReadBuffer(format.SegmentHeaderLen)
			if op.Err != nil || slab == nil || size < format.SegmentHeaderLen {
				if slab != nil {
					slab.Release()
				}
				s.files.release(seg)
				failed()
				return
			}
			s.submit(ring.Op{Kind: ring.Read, FD: seg.fd, Buf: slab.Bytes()[:format.SegmentHeaderLen]}, func(op *ring.Op) {
				err := op.Err
				if err == nil {
					err = checkHeader(seg, op.Buf[:op.N])
				}
				slab.Release()
				s.files.release(seg)
				if err != nil || seg.createdMs == 0 {
					failed()
					return
				}
				if seg != seg.st.active && seg.endOffset == 0 {
					seg.endOffset = size
				}
				e.step()
			})
		})
	})
}

// tryFindFirstKept adds a partition's new beginning to the result. It returns false if it has started a read, after
// which it is called again.
func (e *expiryTask) tryFindFirstKept(st *stream) bool {
	if e.boundaryStale(st) && e.mayRead(st) {
		e.findBoundary(st)
		return false
	}
	bySize := e.firstKeptBySize(st)
	limit := max(e.firstKeptByAge(st), bySize)
	if e.req.KeepDelayed {
		limit = e.firstKeptByDelay(st, limit, bySize)
	}
	first := limit
	if p := int(st.id.Partition); p < len(e.req.Needed) && e.req.Needed[p] != 0 && e.req.Needed[p] < first {
		first = st.segmentStart(e.req.Needed[p])
	}
	held, unsized := st.segmentsBetween(first, limit)
	if unsized != nil {
		e.readSizeAndAge(unsized)
		return false
	}
	// The needed record keeps its segment, but the expired records before it in that segment are removed.
	if byAge := min(e.firstKeptByAge(st), limit); e.req.NowMs != 0 && byAge > max(first, st.first) {
		needed := e.req.Needed[st.id.Partition]
		if needed > st.first && st.ages.needed.seq != needed && e.mayRead(st) {
			e.findNeededRecord(st, needed)
			return false
		}
		if st.ages.needed.seq == needed {
			first = max(first, min(st.ages.needed.latestStart, byAge))
		}
	}
	if e.req.KeepDelayed {
		if from, ok := st.ages.firstUnscanned(max(st.segs[0].base, e.s.trims.trimPoints[st.id]), first); ok {
			if e.mayRead(st) {
				e.scanDelays(st, from)
				return false
			}
			first = st.segmentStart(from)
		}
	}
	e.req.Held = append(e.req.Held, held...)
	if first > st.first {
		e.req.Found = append(e.req.Found, Beginning{Partition: st.id.Partition, First: first})
		e.listDelayed(st, first, bySize)
	}
	if a := st.active; a != nil && a.createdMs != 0 && a.createdMs < e.req.RollMs && st.nextSequenceToWrite > a.base {
		st.rollPending = true
	}
	return true
}

// firstKeptByAge returns the first record that is not known to be older than BeforeMs.
func (e *expiryTask) firstKeptByAge(st *stream) Sequence {
	expired := func(ms uint64) bool { return ms != 0 && ms < e.req.BeforeMs }
	// A segment's records are no younger than the creation of the next segment.
	last, old := len(st.segs)-1, 0
	for old < last && expired(st.segs[old+1].createdMs) {
		old++
	}
	if old == last && st.nextSequenceToWrite == st.nextAddedSequence && expired(st.lastTimestampMs) {
		return st.nextAddedSequence
	}
	if b := st.ages.boundary; b.cutoffMs <= e.req.BeforeMs {
		return max(st.segs[old].base, b.first)
	}
	return st.segs[old].base
}

// firstKeptBySize returns the first record of the newest segments that together hold at least Bytes.
func (e *expiryTask) firstKeptBySize(st *stream) Sequence {
	if e.req.Bytes <= 0 {
		return st.segs[0].base
	}
	// Count the padding that the next sweep adds, so that a preview finds the same as a later check.
	total, n := st.writeOffset+int64(format.PadLen(st.writeOffset)), len(st.segs)-1
	for n > 0 && total < e.req.Bytes {
		n--
		total += st.segs[n].endOffset
	}
	return st.segs[n].base
}

// firstKeptByDelay lowers first to the oldest segment that a delayed record is known to hold back. Segments before
// bySize exceed the size limit and are kept until the record is due. The others are kept until the due time is itself
// older than BeforeMs.
func (e *expiryTask) firstKeptByDelay(st *stream, first, bySize Sequence) Sequence {
	for _, seg := range st.segs[max(st.segmentOf(e.s.trims.trimPoints[st.id]), 0):] {
		if seg.base >= first {
			break
		}
		cutoffMs, maxHoldMs := e.dueTimeCutoff(seg, bySize)
		if seg.latestDueMs == 0 || seg.latestDueMs < cutoffMs || (e.req.CopyAfterMs > 0 && seg.latestDueMs-cutoffMs > maxHoldMs) {
			continue
		}
		return seg.base
	}
	return first
}

// dueTimeCutoff returns the due time before which the records of a segment have expired, and for how long later ones
// may hold it back.
func (e *expiryTask) dueTimeCutoff(seg *segment, bySize Sequence) (cutoffMs, maxHoldMs uint64) {
	if seg.base < bySize {
		return e.req.NowMs, e.req.CopyAfterMs
	}
	return e.req.BeforeMs, max(e.req.CopyAfterMs, (e.req.NowMs-e.req.BeforeMs)/boundaryRefreshDivisor)
}

// listDelayed adds the segments with delayed records before first to the result.
func (e *expiryTask) listDelayed(st *stream, first, bySize Sequence) {
	if !e.req.KeepDelayed || e.req.CopyAfterMs == 0 {
		return
	}
	for i, seg := range st.segs {
		r := DelayedRange{Partition: st.id.Partition, First: seg.base, Next: first, DueMs: seg.latestDueMs, BySize: seg.base < bySize}
		if i+1 < len(st.segs) {
			r.Next = min(first, st.segs[i+1].base)
		}
		r.CutoffMs, _ = e.dueTimeCutoff(seg, bySize)
		if r.First < r.Next && r.DueMs > 0 {
			e.req.Delayed = append(e.req.Delayed, r)
		}
	}
}

// segmentsBetween lists the segments that lie wholly in [from, to), or returns one of them whose size has yet to be
// read.
func (st *stream) segmentsBetween(from, to Sequence) (list []HeldSegment, unsized *segment) {
	for i, seg := range st.segs {
		h := HeldSegment{Partition: st.id.Partition, Next: st.nextAddedSequence, Bytes: seg.endOffset}
		if i+1 < len(st.segs) {
			h.Next = st.segs[i+1].base
		}
		switch {
		case seg.base < from || h.Next > to:
			continue
		case seg == st.active:
			h.Bytes = st.writeOffset
		case seg.endOffset == 0:
			return nil, seg
		}
		list = append(list, h)
	}
	return list, nil
}

// segmentStart returns the first record of the segment that holds seq, or of the oldest segment if seq is older.
func (st *stream) segmentStart(seq Sequence) Sequence { return st.segs[max(st.segmentOf(seq), 0)].base }
