package compact

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// A task retries a read that lacks memory after readPause, at most maxReadTries times.
const (
	readPause    = 20 * time.Millisecond
	maxReadTries = 500
)

// Read is wal.Store.Read for the partition. Where a parcel has the first message that is asked for, the result is the
// rest of that parcel: a chunk of another stream, whose records may have gaps. Any other result has to be discarded if
// the partition's start has moved meanwhile.
func (p *Partition) Read(req *wal.ReadRequest) {
	pc := p.parcelFor(req)
	if pc == nil {
		p.store.cfg.Read(req)
		return
	}
	p.store.readParcel(pc, func(c *wal.Chunk, err error) {
		if p.parcelFor(req) != pc { // it was replaced or removed
			p.Read(req)
			return
		}
		req.Chunk, req.File, req.Oldest, req.Err = nil, nil, 0, err
		if err == nil {
			req.Chunk, req.Err = rest(c, pc, req)
		}
		req.Done(req)
	})
}

func (p *Partition) parcelFor(req *wal.ReadRequest) *parcel {
	switch {
	case req.Keys != nil:
		return nil
	case req.ByTime:
		return p.since(req.TimeMs)
	}
	return p.from(req.From)
}

// rest returns the records that req asks for. c has the parcel's record, and is borrowed.
func rest(c *wal.Chunk, pc *parcel, req *wal.ReadRequest) (*wal.Chunk, error) {
	from := req.From
	if req.ByTime {
		all, err := unpack(c, pc, pc.first)
		if err != nil {
			return nil, err
		}
		var rec wal.Record
		for it := wal.Records(all.Bytes()); it.Next(&rec) && rec.TimestampMs < req.TimeMs; {
		}
		from = rec.Sequence
	}
	records, err := unpack(c, pc, from)
	if err == nil {
		records.Retain()
	}
	return records, err
}

// unpack returns a parcel's records from one on, in the memory of c.
func unpack(c *wal.Chunk, pc *parcel, from wal.Sequence) (*wal.Chunk, error) {
	records, err := c.Embedded(from)
	if err == nil && (records == nil || records.Last() != pc.last || records.First < pc.first) {
		err = errParcel(c.First)
	}
	return records, err
}

func errParcel(at wal.Sequence) error {
	return fmt.Errorf("record %d of topic %s is missing or lacks its messages: %w", at, Topic, wal.ErrCorrupt)
}

// isIn reports whether the first record of c has the size and the first message that the row names.
func (pc *parcel) isIn(c *wal.Chunk) bool {
	var rec wal.Record
	if wal.PeekRecord(c.Bytes(), &rec); len(rec.Value) != pc.bytes {
		return false
	}
	_, err := wal.DecodeRecord(rec.Value, &rec)
	return err == nil && rec.Sequence == pc.first
}

// readParcel lends a chunk that begins with the parcel's record to then, possibly before it returns.
func (s *Store) readParcel(pc *parcel, then func(*wal.Chunk, error)) {
	at := pc.at
	done := func(c *wal.Chunk, err error) {
		if err == nil && !pc.isIn(c) {
			c, err = nil, errParcel(at)
		}
		if err == nil || errors.Is(err, wal.ErrCorrupt) {
			pc.damaged = err != nil
		}
		then(c, err)
	}
	if pc.lost() {
		done(nil, errParcel(at))
		return
	}
	if s.log.InTail(at) {
		var hit logread.Hit
		s.log.Find(new(logread.Position), at, &hit)
		done(wal.ChunkOf(s.stream, bytes.Clone(hit.Data[:hit.Size])), nil)
		return
	}
	s.read(s.stream, at, 1, func(c *wal.Chunk, err error) {
		switch {
		case err == nil && c.First == at:
			done(c, nil)
		case pc.at != at: // it was moved
			s.readParcel(pc, then)
		case err == nil:
			done(nil, errParcel(at))
		default:
			done(nil, err)
		}
	})
}

// read lends records from the segments to then, in a later turn. Records that are not there yet are reported like a
// lack of memory, after which every caller tries again shortly.
func (s *Store) read(stream wal.StreamID, from wal.Sequence, maxBytes int, then func(*wal.Chunk, error)) {
	req := &wal.ReadRequest{Stream: stream, From: from, MaxBytes: maxBytes, Nested: stream == s.stream}
	req.Done = func(r *wal.ReadRequest) {
		release := func() {
			if r.Chunk != nil {
				r.Chunk.Release()
			}
		}
		posted := s.cfg.Ledger.Do(func() {
			defer release()
			switch {
			case r.Err != nil || r.Chunk != nil:
				then(r.Chunk, r.Err)
			case from < r.Oldest:
				then(nil, fmt.Errorf("%v begins at record %d, after %d: %w", stream, r.Oldest, from, wal.ErrCorrupt))
			default:
				then(nil, wal.ErrNoMemory)
			}
		})
		if !posted {
			release()
		}
	}
	s.cfg.Read(req)
}

// patiently repeats a task's read while it lacks memory.
func (s *Store) patiently(read func(then func(*wal.Chunk, error)), then func(*wal.Chunk, error)) {
	tries := 0
	var done func(*wal.Chunk, error)
	done = func(c *wal.Chunk, err error) {
		if tries++; !errors.Is(err, wal.ErrNoMemory) || tries == maxReadTries {
			then(c, err)
			return
		}
		s.after(readPause, func() { read(done) })
	}
	s.later(func() { read(done) })
}

// readPatiently is read for a task.
func (s *Store) readPatiently(stream wal.StreamID, from wal.Sequence, maxBytes int, then func(*wal.Chunk, error)) {
	s.patiently(func(done func(*wal.Chunk, error)) { s.read(stream, from, maxBytes, done) }, then)
}

// readWhole lends all records of a parcel to a task.
func (s *Store) readWhole(pc *parcel, then func(records []byte, err error)) {
	s.patiently(func(done func(*wal.Chunk, error)) { s.readParcel(pc, done) }, func(c *wal.Chunk, err error) {
		if s.spend(pc.bytes); err == nil {
			c, err = unpack(c, pc, pc.first)
		}
		if err != nil {
			then(nil, err)
			return
		}
		then(c.Bytes(), nil)
	})
}
