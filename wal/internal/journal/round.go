package journal

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Round is a group-commit batch of entries that become durable together. It is immutable once sealed, and any goroutine
// that holds a reference may read it. Releasing the last reference frees its memory, and invalidates everything
// obtained from it, such as Entries, Data and the records decoded from Data.
type Round struct {
	Number format.RoundNumber
	Epoch  format.Epoch
	// Start marks a START round, which opens an epoch and has no entries.
	Start bool
	// Flushed and Committed are the highest rounds known durable, and known committed, when this one was sealed.
	Flushed, Committed format.RoundNumber
	// Entries describe the records in the order in which they were appended. In a replicated log the last entry is the
	// round's position, in the stream Replica.
	Entries []format.Entry

	// prevSum and sum are the checksums of the previous round and of this one. They link the chain.
	prevSum, sum uint64

	slab *ring.Slab
	// buf is the part of slab that is reserved for the round. buf[:encodedBytes] is the encoded round. Once it is
	// sealed, buf[:paddedBytes] is written to the device, unless the round is split. If records are placed, buf lacks
	// them, and they are placedBytes of encodedBytes; see placed.go.
	buf                       []byte
	encodedBytes, paddedBytes int
	placed                    []placedRun
	placedBytes               int
	// unusedBytes counts the ends of arenas that were too short for the placed records.
	unusedBytes int
	recordCount int
	// position is the round's place in the replicated log. It is valid if hasPosition is set.
	position    LogPosition
	hasPosition bool

	refs atomic.Int32
	pool *roundPool

	// These fields track the round's write; see sealAndQueue and onWriteDone in append.go.
	op                ring.Op
	journal           *Journal
	file              *File
	firstRoundOfWrite *Round // the earlier round whose write includes this one, or nil
	writeDone         bool
	// runWritesUnsubmitted is set until the round's writes to run files are submitted.
	runWritesUnsubmitted bool
	// See Submitted.
	submittedAt         time.Duration
	submittedGroupBytes int

	// See split.go.
	split   *splitWrites
	window  *Window
	runSums runSums
}

// Data returns the encoded records of one of the round's entries, back to back. PeekRecord may be used on them, because
// this process has encoded or verified them.
func (r *Round) Data(e *format.Entry) []byte {
	end := e.Off + e.Len
	if run := r.placedRunOf(e.Stream); run != nil {
		return run.buf[e.Off:end:end]
	}
	return r.buf[e.Off:end:end]
}

// Bytes returns the round's padded length.
func (r *Round) Bytes() int { return r.paddedBytes }

// MemoryBytes returns the round's share of the memory that rounds take. Small rounds share a slab, which is freed only
// with the last of them.
func (r *Round) MemoryBytes() int { return r.paddedBytes + r.unusedBytes }

// Records returns the number of sequences in all entries, without the position's. A gap record counts as one.
func (r *Round) Records() int { return r.recordCount }

// Retain adds a reference. The caller must hold one already.
func (r *Round) Retain() {
	if r.refs.Add(1) <= 1 {
		panic("wal: Retain of a round that was released")
	}
}

// Release drops a reference. After the last one neither the round nor anything reached through it may be touched.
func (r *Round) Release() {
	switch refs := r.refs.Add(-1); {
	case refs == 0:
		r.pool.put(r)
	case refs < 0:
		panic("wal: round released more often than retained")
	}
}

// maxIdleRounds bounds how many unused Round values a pool keeps.
const maxIdleRounds = 4096

// roundPool recycles Round values with their entry slices. Rounds are released on whatever goroutine used them last.
type roundPool struct {
	mu   sync.Mutex
	free []*Round
}

// get returns an empty round with one reference and no memory.
func (p *roundPool) get() *Round {
	p.mu.Lock()
	defer p.mu.Unlock()
	var r *Round
	if n := len(p.free); n > 0 {
		r = p.free[n-1]
		p.free[n-1] = nil
		p.free = p.free[:n-1]
	} else {
		r = &Round{pool: p}
		r.op.Done = r.onWriteDone
	}
	r.refs.Store(1)
	return r
}

func (p *roundPool) put(r *Round) {
	if r.slab != nil {
		r.slab.Release()
	}
	r.releasePlaced()
	r.Number, r.Epoch, r.Start, r.Flushed, r.Committed = 0, 0, false, 0, 0
	r.Entries = r.Entries[:0]
	r.prevSum, r.sum = 0, 0
	r.slab, r.buf, r.encodedBytes, r.paddedBytes, r.recordCount = nil, nil, 0, 0, 0
	r.position, r.hasPosition = LogPosition{}, false
	r.op.Buf, r.op.Err, r.journal, r.file, r.firstRoundOfWrite, r.writeDone = nil, nil, nil, nil, nil, false
	r.window, r.unusedBytes = nil, 0
	r.runSums.reset()
	if r.split != nil {
		clear(r.split.places)
		r.split.places = r.split.places[:0]
	}
	p.mu.Lock()
	if len(p.free) < maxIdleRounds {
		p.free = append(p.free, r)
	}
	p.mu.Unlock()
}
