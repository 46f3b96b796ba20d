package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxScans is how many scans of a loop run at once. Each has one read in flight.
	maxScans = 2
	// scanBytes is how much of the tail a scan looks at in one turn.
	scanBytes = 512 << 10
)

// scan visits the delayed records in a range of a partition, wherever they are: in the tail, in segments or in parcels.
// It leaves out aborted ones.
type scan struct {
	part       *partition
	next, last wal.Sequence
	// visit borrows a record, which may reach beyond the range if it is a batch. If it returns false the scan ends with
	// next at that record.
	visit func(*wal.Record) bool
	// done is never called from within start. After an error the scan may be started again and continues;
	// wal.ErrNoMemory is temporary.
	done    func(error)
	reading bool
	// dueMs, if set, lets the scan leave out records that are due earlier.
	dueMs uint64
	// oneStep ends the scan after one read, or as much of the tail. done can start it again, at the end of the queue.
	oneStep bool
	// unknown is a delayed record that was reached while its aborted ranges were not in memory, or 0.
	unknown wal.Sequence
}

func (s *scan) needsRanges() bool { return s.unknown == s.next && !s.part.Knows(s.next) }

// scanner runs a loop's scans in order.
type scanner struct {
	parts  *partitionTable
	reads  *storeReads
	active []*scan
	queued container.Deque[*scan]
}

func (q *scanner) runnable() bool {
	return q.queued.Len() > 0 && len(q.active) < maxScans ||
		slices.ContainsFunc(q.active, func(s *scan) bool { return !s.reading })
}

func (q *scanner) start(s *scan) { q.queued.Push(s) }

// tick takes one step with each scan that does not wait for the disk.
func (q *scanner) tick() {
	for q.queued.Len() > 0 && len(q.active) < maxScans {
		q.active = append(q.active, q.queued.Pop())
	}
	for i := len(q.active) - 1; i >= 0; i-- { // a scan that ends leaves the list
		if s := q.active[i]; !s.reading {
			q.step(s)
		}
	}
}

func (q *scanner) step(s *scan) {
	p := s.part
	if s.next < p.First {
		if pc := p.parcelFrom(s.next); pc == nil || wal.Sequence(pc.span.First) > s.last {
			s.next = p.First
		}
	}
	switch {
	case s.next > s.last || !q.parts.has(p):
		q.end(s, nil)
	case s.needsRanges():
		s.reading = true
		p.LoadAborted(s.next, func(err error) {
			if s.reading = false; err != nil {
				q.end(s, err)
			} else {
				q.step(s)
			}
		})
	case s.next >= p.First && p.InTail(s.next):
		q.scanTail(s)
	default:
		s.reading = true
		r := &coldRead{then: func(c *wal.Chunk, err error) {
			s.reading = false
			switch {
			case err == nil && c == nil && s.next < p.First: // removed meanwhile; the next step passes over it
			case err == nil && s.next < p.First && c.Stream == p.stream(): // likewise, and its aborted ranges are gone
			case err == nil && c == nil:
				q.end(s, wal.ErrNoMemory) // it has left the tail a moment ago
			case err != nil || !s.take(c.Bytes()) || s.oneStep && !s.needsRanges():
				q.end(s, err)
			}
		}}
		r.req = wal.ReadRequest{Stream: p.stream(), From: s.next, MaxBytes: wal.DefaultReadBytes, DueMs: s.dueMs}
		q.reads.start(p, r)
	}
}

func (q *scanner) scanTail(s *scan) {
	var pos logread.Position
	var hit logread.Hit
	for seen := 0; seen < scanBytes && s.part.InTail(s.next) && !s.needsRanges(); seen += len(hit.Data) {
		if s.part.Find(&pos, s.next, &hit); !s.take(hit.Data) {
			q.end(s, nil)
			return
		}
	}
	if s.oneStep && !s.needsRanges() {
		q.end(s, nil)
	}
}

// take visits encoded records and reports whether the scan wants more.
func (s *scan) take(data []byte) bool {
	var rec wal.Record
	for it := wal.Records(data); s.next <= s.last && it.Next(&rec); {
		s.next = max(s.next, rec.Sequence)
		if rec.DelayMs > 0 && !s.part.Knows(s.next) {
			s.unknown = s.next
			break
		}
		if s.next > s.last || rec.DelayMs > 0 && rec.Last() >= s.next && !s.part.Hides(&rec) && !s.visit(&rec) {
			return false
		}
		s.next = max(s.next, rec.Last()+1)
	}
	return s.next <= s.last
}

func (q *scanner) end(s *scan, err error) {
	q.active = slices.DeleteFunc(q.active, func(o *scan) bool { return o == s })
	s.done(err)
}
