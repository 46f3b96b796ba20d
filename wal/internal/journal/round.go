package journal

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Round is a batch of entries that became durable together, by one write and one flush. It is immutable once sealed and
// may be read from any goroutine that holds a reference; Release of the last one gives its memory back. Everything
// reached through it (Entries, Data, records peeked from Data) is valid only that long.
type Round struct {
	Number format.RoundNumber
	Epoch  format.Epoch
	// Start marks a START round, which opens an epoch and has no entries.
	Start bool
	// Flushed and Committed are the highest rounds known durable, and known committed, when this one was sealed.
	Flushed, Committed format.RoundNumber
	// Entries are the runs of records, in the order of their appends. In a replicated log the last one is the round's
	// position, of the stream Replica.
	Entries []format.Entry

	// prevSum and sum are the checksums of the previous round and of this one. They link the chain.
	prevSum, sum uint64

	slab *ring.Slab
	// buf is the memory reserved for the round inside slab while it gathers; buf[:size] is the encoded round and
	// buf[:padded] what goes to the device once it is sealed.
	buf          []byte
	size, padded int
	records      int
	// position is the round's place in the replicated log. It is valid if stamped is set.
	position LogPosition
	stamped  bool

	refs atomic.Int32
	pool *roundPool

	// The state of the round's write; see submit and onWriteDone in append.go.
	op        ring.Op
	journal   *Journal
	file      *File
	writeHead *Round // the earlier round whose write includes this one, or nil
	writeDone bool
	// runsPending is set until the round's writes to run files are submitted.
	runsPending bool
	// See Submitted.
	submittedAt    time.Duration
	submittedBytes int

	// See split.go.
	split   *splitWrites
	window  *Window
	runSums runSums
}

// Data returns the encoded records of one of the round's entries, back to back. PeekRecord reads them: they were
// encoded by this process or checked when they were read.
func (r *Round) Data(e *format.Entry) []byte {
	end := e.Off + e.Len
	return r.buf[e.Off:end:end]
}

// Bytes returns how much buffer memory in bytes the round accounts for: its own padded length. Small rounds share a
// slab, which is freed with the last of them.
func (r *Round) Bytes() int { return r.padded }

// Records returns the number of sequences in all entries, without the position's.
func (r *Round) Records() int { return r.records }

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
	r.Number, r.Epoch, r.Start, r.Flushed, r.Committed = 0, 0, false, 0, 0
	r.Entries = r.Entries[:0]
	r.prevSum, r.sum = 0, 0
	r.slab, r.buf, r.size, r.padded, r.records = nil, nil, 0, 0, 0
	r.position, r.stamped = LogPosition{}, false
	r.op.Buf, r.op.Err, r.journal, r.file, r.writeHead, r.writeDone = nil, nil, nil, nil, nil, false
	r.window = nil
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
