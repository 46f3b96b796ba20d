package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxConcurrentScans is how many scans of a loop run at once. Each has one read in flight.
	maxConcurrentScans = 2
	// tailScanBytesPerTurn is how much of the tail a scan looks at in one turn.
	tailScanBytesPerTurn = 512 << 10
)

// delayedScan visits the delayed records in a range of a partition. It leaves out the records of aborted transactions.
type delayedScan struct {
	part             *partition
	nextSeq, lastSeq wal.Sequence
	// visit is called for each delayed record, which it borrows. A batch may extend beyond the scanned range. If visit
	// returns false, the scan ends without advancing nextSeq past that record.
	visit func(*wal.Record) bool
	// done is called when the scan ends, and never from within delayedScanner.start. After an error the scan may be
	// started again, and continues where it stopped. wal.ErrNoMemory is a temporary error.
	done func(error)
	// minDueMs, if set, lets the scan leave out records that are due earlier.
	minDueMs uint64
	// endsAfterOneRead ends the scan after one disk read, or after tailScanBytesPerTurn bytes of the tail. The callback
	// done can then queue the scan again, behind the others.
	endsAfterOneRead bool

	hasIterator bool
	iterator    logread.Iterator
}

// delayedScanner runs a loop's scans in order.
type delayedScanner struct {
	parts       *partitionTable
	diskReads   *logread.Store
	activeScans []*delayedScan
	queuedScans container.Deque[*delayedScan]
	hit         logread.Hit
}

func (q *delayedScanner) hasRunnableScan() bool {
	return (q.queuedScans.Len() > 0 && len(q.activeScans) < maxConcurrentScans) ||
		slices.ContainsFunc(q.activeScans, func(s *delayedScan) bool { return !s.iterator.IsLoading() })
}

func (q *delayedScanner) start(s *delayedScan) {
	if !s.hasIterator {
		s.hasIterator, s.iterator = true, q.diskReads.Iterator(&s.part.Partition, logread.Options{OnlyDelayed: true})
	}
	q.queuedScans.Push(s)
}

// tick advances each scan that does not wait for the disk.
func (q *delayedScanner) tick() {
	for q.queuedScans.Len() > 0 && len(q.activeScans) < maxConcurrentScans {
		q.activeScans = append(q.activeScans, q.queuedScans.Pop())
	}
	for i := len(q.activeScans) - 1; i >= 0; i-- { // a scan that ends leaves the list
		if s := q.activeScans[i]; !s.iterator.IsLoading() {
			q.advanceScan(s)
		}
	}
}

// advanceScan visits the scan's next records if they are in memory, and otherwise starts a disk read.
func (q *delayedScanner) advanceScan(s *delayedScan) {
	switch s.nextSeq = s.iterator.NextStored(s.nextSeq); {
	case s.nextSeq > s.lastSeq || !q.parts.has(s.part):
		q.end(s, nil)
	case !q.visitInMemory(s, tailScanBytesPerTurn):
		req := wal.ReadRequest{From: s.nextSeq, MaxBytes: wal.DefaultReadBytes, DueMs: s.minDueMs}
		s.iterator.Load(req, func(o logread.Outcome) {
			switch {
			case o.TrimmedDuringRead: // a trim overtook the read; the next step skips the removed messages
				s.iterator.Close()
			case o.Err != nil:
				q.end(s, o.Err)
			case o.LoadedAbortedRanges:
				q.advanceScan(s)
			default:
				s.nextSeq = o.Next
				q.visitInMemory(s, 1)
			}
		})
	}
}

// visitInMemory passes the records that are in memory to the scan, until their size in bytes reaches the limit. It
// reports whether there were any.
func (q *delayedScanner) visitInMemory(s *delayedScan, limit int) bool {
	seen, more := 0, true
	for more && seen < limit && !s.iterator.AwaitsAbortedRanges(s.nextSeq) && s.iterator.Peek(s.nextSeq, &q.hit) {
		seen += len(q.hit.Data)
		more = s.visitRecords(&q.hit)
	}
	s.iterator.Close()
	if !more || (seen > 0 && s.endsAfterOneRead && !s.iterator.AwaitsAbortedRanges(s.nextSeq)) {
		q.end(s, nil)
	}
	return seen > 0
}

// visitRecords visits the records of hit and reports whether the scan wants more.
func (s *delayedScan) visitRecords(hit *logread.Hit) bool {
	for s.nextSeq <= s.lastSeq {
		kind, next := s.iterator.Next(s.nextSeq, hit)
		if kind == logread.NeedsLoad || kind == logread.End {
			return true
		}
		if kind == logread.RecordFound && !s.visit(&hit.Record) {
			break
		}
		s.nextSeq = next
	}
	return false
}

func (q *delayedScanner) end(s *delayedScan, err error) {
	q.activeScans = slices.DeleteFunc(q.activeScans, func(o *delayedScan) bool { return o == s })
	s.done(err)
}
