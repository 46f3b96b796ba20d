package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

// storeReads starts a loop's reads from the store and tracks those in flight. Loop.readDone takes the results.
type storeReads struct {
	store   port.Store
	done    func(*wal.ReadRequest) // bound once, so that a read allocates nothing
	parcels wal.StreamID           // the journal's partition of TimerTopic, once there are parcels
	pending map[uint64]*coldRead   // by tag
	tag     uint64
}

// coldRead is a read in flight.
type coldRead struct {
	req   wal.ReadRequest
	rd    *reader // nil if the result is no longer wanted
	place *logread.Cold
	size  int64 // what it adds to coldBytes
	// began is when a reader asked, in real time.
	began time.Duration
	// letter or search is set if the read is for a dead letter, and reset if it looks up a time in partition index.
	letter *deadLetter
	search *groupDelivery
	reset  *reset
	index  int
	// then, if set, borrows the result.
	then func(*wal.Chunk, error)
	// part and from say what is wanted. With parcel set, req reads that instead.
	part   *partition
	from   wal.Sequence
	parcel *parcel
}

// from reads up to size bytes of p, beginning at seq.
func (x *storeReads) from(p *partition, seq wal.Sequence, size int, r *coldRead) {
	r.req = wal.ReadRequest{Stream: p.stream(), From: seq, MaxBytes: size, Nested: p.stream() == x.parcels}
	x.start(p, r)
}

// start submits r.req, a read of p. Where retention has removed that part of p, it reads the next parcel instead.
func (x *storeReads) start(p *partition, r *coldRead) {
	r.part, r.from, r.parcel = p, r.req.From, p.parcelFrom(r.req.From)
	if r.parcel != nil {
		if r.req.After != nil {
			r.req.After.Release()
		}
		r.req = wal.ReadRequest{Stream: x.parcels, From: r.parcel.at, MaxBytes: 1, Nested: true}
	}
	r.req.Done = x.done
	x.submit(p, r)
}

// submit tags r.req, a read of p, and hands it to the store.
func (x *storeReads) submit(p *partition, r *coldRead) {
	x.tag++
	r.req.Tag, x.pending[x.tag] = x.tag, r
	x.read(p.journal, p, &r.req)
}
