package delivery

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// A pacedReader allows pacedStepsPerSlice steps in each pacedSliceInterval. A step examines about one record.
	pacedStepsPerSlice = 512
	pacedSliceInterval = 5 * time.Millisecond
	// pacedReadBytes is the size of a read from disk. A read that returns less is still charged that much.
	pacedReadBytes = 32 << 10
	// pacedBytesPerSecond limits the reads. After a quiet period, the allowance of pacedReadBurst may be used at once.
	pacedBytesPerSecond = 4 << 20
	pacedReadBurst      = time.Second
	// maxReadsPerSearch and maxStepsPerSearch keep one long search from holding up the others.
	maxReadsPerSearch = 32
	maxStepsPerSearch = 1 << 14
)

// pacedReader reads records for statistics. It limits the rate of its user's steps and of its reads from disk, so that
// measuring does not delay deliveries. It keeps the latest chunk between searches, since groups often have similar
// positions.
type pacedReader struct {
	clock *turnTime
	store *logread.Store

	part         *partition
	readsParcels bool // iterator was opened with Options.OnlyDelayed
	iterator     logread.Iterator
	hit          logread.Hit
	// The latest read found no message from missingFrom up to, but excluding, missingEnd.
	missingFrom, missingEnd wal.Sequence

	sliceStepsLeft                   int
	searchStepsLeft, searchReadsLeft int
	// These are monotonic times.
	nextSliceAt, nextReadAt time.Duration
}

func (r *pacedReader) beginSearch() {
	r.searchStepsLeft, r.searchReadsLeft = maxStepsPerSearch, maxReadsPerSearch
}

// searchIsExhausted reports whether the current search has to give up, because of its limits or a failed read.
func (r *pacedReader) searchIsExhausted() bool { return r.searchStepsLeft <= 0 }

// takeStep counts a step, or returns false if the user has to wait; see nextStepAt.
func (r *pacedReader) takeStep() bool {
	if now := r.clock.monotonicNow; now >= r.nextSliceAt {
		r.sliceStepsLeft, r.nextSliceAt = pacedStepsPerSlice, now+pacedSliceInterval
	}
	if r.sliceStepsLeft == 0 || r.iterator.IsLoading() {
		return false
	}
	r.sliceStepsLeft--
	r.searchStepsLeft--
	return true
}

// nextStepAt returns the monotonic time of the next step. It is 0 during a read, whose end wakes the loop.
func (r *pacedReader) nextStepAt() time.Duration {
	if r.iterator.IsLoading() {
		return 0
	}
	return r.nextSliceAt
}

// seek is like logread.Iterator.Seek, and puts the record in r.hit. It also finds delayed messages in parcels.
func (r *pacedReader) seek(p *partition, seq wal.Sequence) (_ logread.SeekResult, next wal.Sequence) {
	inParcel := seq < p.First && p.Survivors == nil
	if p != r.part || inParcel != r.readsParcels {
		r.close()
		r.part, r.readsParcels = p, inParcel
		r.iterator = r.store.Iterator(&p.Partition, logread.Options{OnlyDelayed: inParcel})
	}
	if r.missingFrom <= seq && seq < r.missingEnd {
		return p.WhyMissing(seq), r.missingEnd
	}
	kind, next := r.iterator.Seek(seq, &r.hit)
	return kind, max(next, seq+1)
}

// load starts the read that seek has asked for, or postpones the next step until a read is allowed.
func (r *pacedReader) load(seq wal.Sequence) {
	switch {
	case r.searchReadsLeft == 0 || r.part.quarantined:
		r.searchStepsLeft = 0
	case r.nextReadAt > r.clock.monotonicNow:
		r.sliceStepsLeft, r.nextSliceAt = 0, max(r.nextSliceAt, r.nextReadAt)
	default:
		r.searchReadsLeft--
		r.chargeBytes(pacedReadBytes)
		r.iterator.Load(wal.ReadRequest{From: seq, MaxBytes: pacedReadBytes}, r.onLoaded)
	}
}

func (r *pacedReader) onLoaded(o logread.Outcome) {
	r.chargeBytes(max(len(o.Records)-pacedReadBytes, 0)) // a large record is read whole
	switch {
	case o.TrimmedDuringRead: // the next step skips the removed messages
		r.iterator.Close()
	case errors.Is(o.Err, wal.ErrNoMemory):
		r.nextReadAt = max(r.nextReadAt, r.clock.monotonicNow+noMemoryRetryDelay)
	case o.Err != nil: // the reads for deliveries report such errors
		r.searchStepsLeft = 0
	default:
		r.missingFrom, r.missingEnd = o.From, o.Next
	}
}

func (r *pacedReader) chargeBytes(n int) {
	cost := time.Duration(n) * time.Second / pacedBytesPerSecond
	r.nextReadAt = max(r.nextReadAt, r.clock.monotonicNow-pacedReadBurst) + cost
}

// close releases the chunk, and cancels any read. The reader may be used again.
func (r *pacedReader) close() {
	r.iterator.Close()
	r.part, r.iterator, r.hit = nil, logread.Iterator{}, logread.Hit{}
	r.missingFrom, r.missingEnd = 0, 0
}
