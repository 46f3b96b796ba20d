package compact

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// A task retries a read that lacks memory after readRetryDelay, at most maxReadTries times.
const (
	readRetryDelay = 20 * time.Millisecond
	maxReadTries   = 500
)

// Read implements logread.Survivors.
func (p *Partition) Read(req *wal.ReadRequest) {
	pc := p.parcelFor(req)
	if pc == nil {
		p.store.cfg.Read(req)
		return
	}
	if req.Times != nil {
		p.lookUpTime(req)
		return
	}
	p.store.readParcel(pc, func(c *wal.Chunk, err error) {
		if p.parcelFor(req) != pc { // it was replaced or removed
			p.Read(req)
			return
		}
		req.Chunk, req.File, req.Oldest, req.Err = nil, nil, 0, err
		if err == nil {
			req.Chunk, req.Err = requestedRecords(c, pc, req)
		}
		req.Done(req)
	})
}

func (p *Partition) parcelFor(req *wal.ReadRequest) *parcel {
	switch {
	case req.Keys != nil:
		return nil
	case req.ByTime:
		return p.parcelSince(req.TimeMs)
	}
	return p.parcelFrom(req.From)
}

// requestedRecords returns the records that req asks for. c has the parcel's record, and is borrowed.
func requestedRecords(c *wal.Chunk, pc *parcel, req *wal.ReadRequest) (*wal.Chunk, error) {
	from := req.From
	if req.ByTime {
		all, err := pc.location().Unpack(c, pc.first)
		if err != nil {
			return nil, err
		}
		var rec wal.Record
		for it := wal.Records(all.Bytes()); it.Next(&rec) && rec.TimestampMs < req.TimeMs; {
		}
		from = rec.Sequence
	}
	records, err := pc.location().Unpack(c, from)
	if err == nil {
		records.Retain()
	}
	return records, err
}

func (pc *parcel) location() logread.Parcel {
	return logread.Parcel{Topic: Topic, At: pc.recordSeq, First: pc.first, Last: pc.last}
}

// matchesChunk reports whether the first record of c has the size and the first message that the row names.
func (pc *parcel) matchesChunk(c *wal.Chunk) bool {
	var rec wal.Record
	wal.PeekRecord(c.Bytes(), &rec)
	if len(rec.Value) != pc.bytes {
		return false
	}
	_, err := wal.DecodeRecord(rec.Value, &rec)
	return err == nil && rec.Sequence == pc.first
}

// readParcel passes a chunk that begins with the parcel's record to then, possibly before it returns. The chunk is
// valid only during that call.
func (s *Store) readParcel(pc *parcel, then func(*wal.Chunk, error)) {
	place := pc.location()
	done := func(c *wal.Chunk, err error) {
		if err == nil && !pc.matchesChunk(c) {
			c, err = nil, place.Damaged()
		}
		if err == nil || errors.Is(err, wal.ErrCorrupt) {
			pc.damaged = err != nil
		}
		then(c, err)
	}
	if pc.isLost() {
		done(nil, place.Damaged())
		return
	}
	s.reads.Get(s.log, place.At, 1, func(o logread.Outcome) {
		switch {
		case o.Err == nil && o.Next == place.At:
			done(o.Head(s.log), nil)
		case pc.recordSeq != place.At: // it was moved
			s.readParcel(pc, then)
		default:
			done(nil, cmp.Or(readError(s.log, &o), place.Damaged()))
		}
	})
}

// readError returns the error of a read. The records are still needed, so it reports corruption if a trim has removed
// them.
func readError(p *logread.Partition, o *logread.Outcome) error {
	if errors.Is(o.Err, logread.ErrNotReadable) && o.From < o.Oldest {
		return fmt.Errorf("%v begins at record %d, after %d: %w", p.Stream, o.Oldest, o.From, wal.ErrCorrupt)
	}
	return o.Err
}

// retryRead repeats a task's read while it fails for lack of memory, up to maxReadTries times.
func (s *Store) retryRead(read func(then func(*wal.Chunk, error)), then func(*wal.Chunk, error)) {
	tries := 0
	var done func(*wal.Chunk, error)
	done = func(c *wal.Chunk, err error) {
		if tries++; !errors.Is(err, wal.ErrNoMemory) || tries == maxReadTries {
			then(c, err)
			return
		}
		s.continueAfter(readRetryDelay, func() { read(done) })
	}
	s.continueLater(func() { read(done) })
}

// readWhole passes all records of a parcel to a task's then, which must not keep them.
func (s *Store) readWhole(pc *parcel, then func(records []byte, err error)) {
	s.retryRead(func(done func(*wal.Chunk, error)) { s.readParcel(pc, done) }, func(c *wal.Chunk, err error) {
		s.chargeBytes(pc.bytes)
		if err == nil {
			c, err = pc.location().Unpack(c, pc.first)
		}
		if err != nil {
			then(nil, err)
			return
		}
		then(c.Bytes(), nil)
	})
}
