package wal

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

var errNoIntactRecord = errors.New("the record is damaged or missing")

// recordScan locates the intact records of a damaged segment for ReadRequest.Nested. It uses neither the index nor
// block checksums, which one damaged record invalidates for its neighbors. Each segment is scanned once.
type recordScan struct {
	places map[Sequence]recordPlace
	// off is how far the file has been searched. neededBytes is the size of the record there, if it exceeded the last
	// window.
	off, neededBytes int64
}

// recordPlace locates a record in its segment. It is the zero value if two different records claim its sequence.
type recordPlace struct {
	off, size int64
	checksum  uint32
}

// search scans b, which was read at sv.off, for intact records. base is the segment's first sequence, and last is set
// if b reaches the end of the file.
func (sv *recordScan) search(b []byte, base Sequence, last bool) {
	var r Record
	for sv.neededBytes = 0; len(b) >= format.RecordHeaderLen; {
		n := claimedRecordBytes(b)
		if n > len(b) && !last {
			sv.neededBytes = int64(n)
			return
		}
		if n == 0 {
			n = 1
		} else if _, err := DecodeRecord(b, &r); err != nil {
			n = 1
		} else if r.Sequence >= base && holdsRecords(r.Value) { // skips records nested in a damaged one
			sv.add(r.Sequence, recordPlace{sv.off, int64(n), binary.BigEndian.Uint32(b[4:])})
		}
		b, sv.off = b[n:], sv.off+int64(n)
	}
}

func (sv *recordScan) add(seq Sequence, place recordPlace) {
	if other, ok := sv.places[seq]; ok && other.checksum != place.checksum {
		place = recordPlace{}
	}
	sv.places[seq] = place
}

// claimedRecordBytes returns the size of the record whose header begins b, or 0 if the header's three lengths disagree.
func claimedRecordBytes(b []byte) int {
	be := binary.BigEndian
	n := int64(be.Uint32(b)) + format.RecordLenBias
	if n > format.MaxRecordLen || n != format.RecordHeaderLen+int64(be.Uint16(b[10:]))+int64(be.Uint32(b[12:])) {
		return 0
	}
	return int(n)
}

func holdsRecords(value []byte) bool {
	_, err := DecodeRecord(value, new(Record))
	return err == nil
}

// nestedRead retries a read that failed because of a quarantine. It returns only the first requested record.
type nestedRead struct {
	*readTask
	quarantine error
}

// retryAsNested continues the read as a nestedRead if err and the request call for that, and reports whether it did.
func (t *readTask) retryAsNested(err error) bool {
	if !t.req.Nested || t.nested || !errors.Is(err, ErrCorrupt) || t.st.quarantineErr == nil {
		return false
	}
	t.nested, t.sequenceCount, t.verified, t.rest = true, 0, recordSpan{}, nil
	nestedRead{t, err}.step()
	return true
}

// step looks up the segment each time, because the partition may be trimmed between two windows.
func (t nestedRead) step() {
	st, seq := t.st, t.req.From
	if st.dropped || st.quarantineErr == nil || seq < st.first || (seq >= max(st.readableNext, st.durableCheckpoint.Next) && !st.endLost) {
		t.finish(nil)
		return
	}
	i := st.segmentOf(seq)
	if i < 0 || seq >= st.nextAddedSequence {
		t.finish(t.quarantine)
		return
	}
	t.seg = st.segs[i]
	sv, limit := st.repair.scanOf(t.seg), t.readableEnd()
	if limit == 0 { // the file's length is unknown
		limit = math.MaxInt64
	}
	from := sv.off
	if from >= limit {
		t.deliver(sv.places[seq])
		return
	}
	size := min(sv.neededBytes+DefaultReadBytes, limit-from)
	t.readAt(from, size, func(b []byte) {
		// Skip the window if a concurrent read has already searched it.
		if last := int64(len(b)) < size || from+size == limit; sv.off == from {
			sv.search(b, t.seg.base, last)
			if last {
				sv.off = limit
			}
		}
		t.step()
	})
}

func (c *quarantineRepair) scanOf(seg *segment) *recordScan {
	if c.scans == nil {
		c.scans = map[*segment]*recordScan{}
	}
	if c.scans[seg] == nil {
		c.scans[seg] = &recordScan{places: map[Sequence]recordPlace{}, off: format.SegmentHeaderLen}
	}
	return c.scans[seg]
}

func (t nestedRead) deliver(place recordPlace) {
	seq := t.req.From
	if place.size == 0 {
		t.finish(&CorruptionError{Path: t.st.path(t.seg), Stream: t.st.id, Sequence: seq, Cause: errNoIntactRecord})
		return
	}
	t.readAt(place.off, place.size, func(b []byte) {
		var r Record
		n, err := DecodeRecord(b, &r)
		if err != nil || r.Sequence != seq {
			t.deliver(recordPlace{})
			return
		}
		t.buf, t.first, t.sequenceCount, t.start, t.end, t.off = b, seq, r.Count(), 0, n, place.off+int64(n)
		t.finish(nil)
	})
}

// readAt reads up to size bytes of the segment into the task's memory. An error ends the read.
func (t nestedRead) readAt(off, size int64, then func([]byte)) {
	t.releaseBuffer()
	t.slab = t.s.allocReadBuffer(roundUpToBlock(size))
	if t.slab == nil {
		t.finish(ErrNoMemory)
		return
	}
	t.s.files.acquire(t.seg, func(err error) {
		if err != nil {
			t.finish(t.openError(err))
			return
		}
		t.s.submit(ring.Op{Kind: ring.Read, FD: t.seg.fd, Off: off, Buf: t.slab.Bytes()[:size]}, func(op *ring.Op) {
			n, err := op.N, op.Err
			t.s.files.release(t.seg)
			if err != nil {
				t.finish(errors.Join(t.quarantine, err))
			} else {
				then(t.slab.Bytes()[:n])
			}
		})
	})
}
