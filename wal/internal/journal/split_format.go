package journal

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A split round keeps the records of busy partitions in run files; the records of one such entry are called a run. The
// rest of the round is stored in the journal file as a stub, a round of type 3. In the stub, the entry of a run has 1
// in its second byte, and these fields in place of the records:
//
//	0  u32 number of the run file
//	4  u32 offset of the records in it
//	8  u64 xxhash64 of the records
const (
	runLocationLen    = 16
	offEntryInRunFile = 1
)

// Place locates an entry's records in a run file. File is nil if they are in the journal file.
type Place struct {
	File *RunFile
	Off  int64
}

// PlaceOf returns the place of r.Entries[i]. It returns the zero Place for every round that recovery has read.
func PlaceOf(r *Round, i int) Place {
	if !r.isSplit() {
		return Place{}
	}
	return r.split.places[i]
}

// WindowOf returns the window that r was sealed in, or nil if no run file was in use.
func WindowOf(r *Round) *Window { return r.window }

// splitWrites holds the writes of a split round. A pooled Round keeps it for reuse.
type splitWrites struct {
	places []Place // by entry; empty unless the round is split
	// slab holds the stub, and the runs that are not placed, until they are written.
	slab *ring.Slab
	stub []byte
	ops  []ring.Op
	// pendingWrites counts the unfinished writes, including the stub's. err is the first failure.
	pendingWrites int
	err           error
}

func (r *Round) isSplit() bool { return r.split != nil && len(r.split.places) > 0 }

// beginSplit takes over the caller's reference to slab, reserves whole blocks for a stub of stub bytes at its start,
// and returns the rest.
func (r *Round) beginSplit(slab *ring.Slab, stub int) []byte {
	if r.split == nil {
		r.split = &splitWrites{ops: make([]ring.Op, 0, maxBusyPartitions)}
	}
	w, padded := r.split, format.BlockAlign(stub)
	w.slab, w.stub, w.ops, w.pendingWrites, w.err = slab, slab.Bytes()[:stub:padded], w.ops[:0], 1, nil
	w.places = slices.Grow(w.places, len(r.Entries))[:len(r.Entries)]
	return slab.Bytes()[padded:]
}

// moveRecordsToRunFile fills buf, a whole number of blocks, with the round's records for f and makes it the next write
// to f. If the records are placed for f, buf is where they already are.
func (r *Round) moveRecordsToRunFile(f *RunFile, buf []byte) {
	w, n, inPlace := r.split, 0, r.isPlacedFor(f)
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream != f.Header.Stream {
			continue
		}
		if f.End == 0 && n == 0 {
			var first format.Record
			format.PeekRecord(r.Data(e), &first)
			f.Header.Base, f.Header.CreatedMs = e.First, first.TimestampMs
			format.PutSegmentHeader(buf, &f.Header)
			n = format.SegmentHeaderLen
		}
		w.places[i] = Place{File: f, Off: f.End + int64(n)}
		if !inPlace {
			copy(buf[n:], r.Data(e))
		}
		n += int(e.Len)
		f.Bytes += int64(e.Len)
	}
	clear(buf[n:])
	w.ops = append(w.ops, ring.Op{Kind: ring.WriteSync, FD: f.fd, Off: f.End, Buf: buf, Done: r.op.Done})
	w.pendingWrites++
	f.End += int64(len(buf))
	if mutant.Is("run-block-shared") && len(buf) > ring.BlockSize {
		f.End -= ring.BlockSize
	}
}

// encodeStub fills in the stub's entries and padding, and returns the stub.
func (r *Round) encodeStub() []byte {
	w := r.split
	b := w.stub[RoundHeaderLen:cap(w.stub)]
	for i, p := range w.places {
		e := &r.Entries[i]
		putEntry(b, e)
		if p.File == nil {
			b = b[entryHeaderLen+copy(b[entryHeaderLen:], r.Data(e)):]
			continue
		}
		b[offEntryInRunFile] = 1
		binary.BigEndian.PutUint32(b[entryHeaderLen:], p.File.number)
		binary.BigEndian.PutUint32(b[entryHeaderLen+4:], uint32(p.Off))
		binary.BigEndian.PutUint64(b[entryHeaderLen+8:], r.runSums.checksum(i, r.Data(e)))
		b = b[entryHeaderLen+runLocationLen:]
	}
	clear(b)
	return w.stub
}

// completeWrite records a completed write and reports whether it was the last one.
func (w *splitWrites) completeWrite(op *ring.Op) bool {
	if w.err == nil {
		w.err = op.Err
	}
	w.pendingWrites--
	if w.pendingWrites > 0 {
		return false
	}
	w.slab.Release()
	w.slab, w.stub = nil, nil
	return true
}

// Run is an entry of a split round whose records lie in a run file.
type Run struct {
	// Entry has the stream, the sequences and the length. Its Off is where the records belong in the whole round.
	format.Entry
	// File is the name of the run file, and Offset where the records begin in it.
	File   string
	Offset int64
	sum    uint64
}

// Verify checks b, the bytes read from the run file at Offset, against the checksum in the stub.
func (run *Run) Verify(b []byte) error {
	if got := xxhash.Sum64(b); got != run.sum {
		return fmt.Errorf("its records at offset %d of %s: %w", run.Offset, run.File,
			&format.ChecksumError{Want: run.sum, Got: got})
	}
	return nil
}

// walkStub calls visit for each entry of a verified stub, with its bytes in the stub. run is nil unless its records lie
// in a run file.
func walkStub(stub []byte, visit func(encoded []byte, run *Run)) error {
	whole := int64(RoundHeaderLen)
	for b := stub[RoundHeaderLen:]; len(b) > 0; {
		if len(b) < entryHeaderLen {
			return errRoundEntries
		}
		head := [entryHeaderLen]byte(b)
		moved := head[offEntryInRunFile] == 1
		if moved {
			head[offEntryInRunFile] = 0
		}
		e, err := decodeEntry(head[:])
		if err != nil {
			return err
		}
		e.Off = uint32(whole) + entryHeaderLen
		whole += entryHeaderLen + int64(e.Len)
		n := entryHeaderLen + int64(e.Len)
		if moved {
			n = entryHeaderLen + runLocationLen
		}
		if whole > maxRoundLen || n > int64(len(b)) || (moved && e.Stream.Kind != format.Messages) {
			return errRoundEntries
		}
		var run *Run
		if place := b[entryHeaderLen:]; moved {
			run = &Run{
				Entry: e, File: runFileName(binary.BigEndian.Uint32(place)),
				Offset: int64(binary.BigEndian.Uint32(place[4:])), sum: binary.BigEndian.Uint64(place[8:]),
			}
		}
		visit(b[:n], run)
		b = b[n:]
	}
	return nil
}

// runsOf returns the runs of a verified stub.
func runsOf(stub []byte) (runs []Run, err error) {
	err = walkStub(stub, func(_ []byte, run *Run) {
		if run != nil {
			runs = append(runs, *run)
		}
	})
	return runs, err
}

// decodeStub returns the runs of a verified stub, and a round with its other entries at their offsets in b.
func decodeStub(b []byte, h *RoundHeader) (*Round, []Run, error) {
	var (
		runs    []Run
		offsets []uint32
	)
	r, rest, off := &Round{buf: make([]byte, RoundHeaderLen, h.Size)}, *h, RoundHeaderLen
	err := walkStub(b[:h.Size], func(encoded []byte, run *Run) {
		if run != nil {
			runs = append(runs, *run)
		} else {
			r.buf, offsets = append(r.buf, encoded...), append(offsets, uint32(off+entryHeaderLen))
		}
		off += len(encoded)
	})
	rest.Size, rest.Entries = len(r.buf), h.Entries-len(runs)
	if err == nil {
		err = r.load(&rest)
	}
	if err != nil {
		return nil, nil, err
	}
	r.buf = b
	for i, off := range offsets {
		r.Entries[i].Off = off
	}
	return r, runs, nil
}
