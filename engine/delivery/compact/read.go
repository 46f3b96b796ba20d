package compact

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// If a task's read fails for lack of memory, it is repeated after readRetryDelay, up to maxReadTries tries in all.
const (
	readRetryDelay = 20 * time.Millisecond
	maxReadTries   = 500
)

// Read serves req from a parcel if the first requested message has been compacted, and otherwise from the segments. It
// implements logread.Survivors.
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
		if p.parcelFor(req) != pc { // the parcel was replaced or removed during the read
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
		return p.firstParcelSinceTime(req.TimeMs)
	}
	return p.firstParcelFromSeq(req.From)
}

// requestedRecords returns those records of the parcel that req asks for. c must begin with the parcel's record. The
// caller keeps its reference to c, and must release the result.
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
	return logread.Parcel{Topic: port.CompactedTopic, StoredAtSequence: pc.recordSeq, First: pc.first, Last: pc.last}
}

// matchesChunk reports whether the first record of c is this parcel, judging by its size and its first sequence.
func (pc *parcel) matchesChunk(c *wal.Chunk) bool {
	var rec wal.Record
	wal.PeekRecord(c.Bytes(), &rec)
	if len(rec.Value) != pc.storedBytes {
		return false
	}
	_, err := wal.DecodeRecord(rec.Value, &rec)
	return err == nil && rec.Sequence == pc.first
}

// readParcel reads a parcel, and calls `then` with a chunk that begins with the parcel's record. It may call `then`
// before it returns. The chunk is valid only during that call.
func (s *Store) readParcel(pc *parcel, then func(*wal.Chunk, error)) {
	place := pc.location()
	done := func(c *wal.Chunk, err error) {
		if err == nil && !pc.matchesChunk(c) {
			c, err = nil, place.CorruptionError()
		}
		if err == nil || errors.Is(err, wal.ErrCorrupt) {
			pc.damaged = err != nil
		}
		then(c, err)
	}
	if pc.isLost() {
		done(nil, place.CorruptionError())
		return
	}
	s.reader.Get(s.parcelLog, place.StoredAtSequence, 1, func(o logread.Outcome) {
		switch {
		case o.Err == nil && o.Next == place.StoredAtSequence:
			done(o.FirstRecordChunk(s.parcelLog), nil)
		case pc.recordSeq != place.StoredAtSequence: // a parcelMover has moved the parcel during the read
			s.readParcel(pc, then)
		default:
			done(nil, cmp.Or(readError(s.parcelLog, &o), place.CorruptionError()))
		}
	})
}

// readError returns the error of a read. Compaction reads only records that must still exist, so readError reports
// corruption if a trim has removed them.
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

// readParcelRecords reads all records of a parcel for the running task, within the rate limit, and calls `then` with
// them. The records are valid only during that call.
func (s *Store) readParcelRecords(pc *parcel, then func(records []byte, err error)) {
	s.retryRead(func(done func(*wal.Chunk, error)) { s.readParcel(pc, done) }, func(c *wal.Chunk, err error) {
		s.chargeRateLimit(pc.storedBytes)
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
