package wal

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// ReadFragment reads the record that begins with seq after a salvaging read has failed there. It calls done, possibly
// at once, with the fragment, or with nil if the record cannot be located or has no intact block.
func (s *Store) ReadFragment(id StreamID, seq Sequence, done func(*Fragment)) {
	st := s.streams.get(id)
	if st == nil || st.dropped || st.resetting || seq >= st.readableNext || st.segmentOf(seq) < 0 {
		done(nil)
		return
	}
	(&fragmentRead{s: s, seg: st.segs[st.segmentOf(seq)], seq: seq, done: done}).start()
}

// ReadKeptFragment is ReadFragment for the segments kept by Replace. It combines their copies of the record.
func (s *Store) ReadKeptFragment(id StreamID, seq Sequence, done func(*Fragment)) {
	files := s.kept.filesHolding(id, seq)
	var sum *Fragment
	var next func()
	next = func() {
		if len(files) == 0 || sum.Record() != nil {
			done(sum)
			return
		}
		seg := files[0].segment()
		files = files[1:]
		(&fragmentRead{s: s, seg: seg, seq: seq, done: func(f *Fragment) {
			s.sideFiles.indexes.drop(seg)
			if f != nil {
				sum = sum.Combine(f)
			}
			next()
		}}).start()
	}
	next()
}

// fragmentRead reads the blocks from a record's index entry to the next entry. It reads them one by one, so that an
// unreadable sector costs only its block.
type fragmentRead struct {
	s    *Store
	seg  *segment
	seq  Sequence
	done func(*Fragment)

	entry format.IndexEntry
	// buf has the segment from bufOffset on. blockChecksums and blockIntact have an element for each of its blocks.
	bufOffset      int64
	buf            []byte
	blockChecksums []uint64
	blockIntact    []bool
	slab           *ring.Slab
}

func (r *fragmentRead) start() {
	s := r.s
	if s.closing.started || s.err != nil {
		r.done(nil)
		return
	}
	s.reads.activeCount++
	s.sideFiles.loadIndex(r.seg, func(x *format.SegIndex, err error) {
		if err != nil || !r.planBlockReads(x) {
			r.finish(nil)
			return
		}
		s.files.acquire(r.seg, func(err error) {
			if err != nil {
				r.finish(nil)
				return
			}
			r.readBlock()
		})
	})
}

// planBlockReads chooses the blocks and gets memory. It reports whether the read can go on.
func (r *fragmentRead) planBlockReads(x *format.SegIndex) bool {
	entry, ok := x.Find(r.seq)
	if !ok {
		return false
	}
	end := x.Covered
	if next := slices.Index(x.Entries, entry) + 1; next < len(x.Entries) {
		end = min(end, floorIndexBlock(int64(x.Entries[next].Offset)-1)+format.IndexBlock)
	}
	r.entry, r.bufOffset = entry, floorIndexBlock(int64(entry.Offset))
	end = min(end, r.bufOffset+floorIndexBlock(format.MaxRecordLen)+3*format.IndexBlock) // padding may follow the record
	if end <= int64(entry.Offset) {
		return false
	}
	for off := r.bufOffset; off < end; off += format.IndexBlock {
		r.blockChecksums = append(r.blockChecksums, x.Sum(off, min(off+format.IndexBlock, end)))
	}
	r.buf, r.slab = make([]byte, end-r.bufOffset), r.s.allocReadBuffer(format.IndexBlock)
	return r.slab != nil
}

func (r *fragmentRead) readBlock() {
	s, i := r.s, len(r.blockIntact)
	if i == len(r.blockChecksums) {
		s.files.release(r.seg)
		r.finish(r.fragment())
		return
	}
	block := r.buf[i*format.IndexBlock : min((i+1)*format.IndexBlock, len(r.buf))]
	off := r.bufOffset + int64(i)*format.IndexBlock
	s.submit(ring.Op{Kind: ring.Read, FD: r.seg.fd, Off: off, Buf: r.slab.Bytes()[:len(block)]}, func(op *ring.Op) {
		if op.Err == nil {
			copy(block, op.Buf[:op.N])
		}
		r.blockIntact = append(r.blockIntact, format.BlockSum(&s.reads.digest, r.seg.st.id, r.seg.base, off, block) == r.blockChecksums[i])
		r.readBlock()
	})
}

// fragment cuts the record out of the blocks.
func (r *fragmentRead) fragment() *Fragment {
	start, size := r.locateRecord()
	if size < format.RecordHeaderLen || size > format.MaxRecordLen || start+size > len(r.buf) {
		return nil
	}
	f := &Fragment{Sequence: r.seq, data: r.buf[start : start+size]}
	for i, intact := range r.blockIntact {
		if intact {
			f.markIntact(byteRange{max(i*format.IndexBlock-start, 0), min((i+1)*format.IndexBlock-start, size)})
		}
	}
	if len(f.intact) == 0 {
		return nil
	}
	return f
}

// locateRecord returns the record's offset in buf and its size, which is 0 if it is not found. The record begins in the
// first block, as its index entry does.
func (r *fragmentRead) locateRecord() (start, size int) {
	start = int(int64(r.entry.Offset) - r.bufOffset)
	if r.entry.Sequence == r.seq {
		return start, int(r.entry.RecordLen) + format.RecordLenBias
	}
	limit := min(format.IndexBlock, len(r.buf)-format.RecordHeaderLen+1)
	if !r.blockIntact[0] {
		// A search may find something else, such as a record within a value. The result's checksum is not in an intact
		// block, so it is used only if it matches the checksum from another copy.
		for ; start < limit; start++ {
			if beginsRecord(r.buf[start:], r.seq) {
				return start, claimedRecordBytes(r.buf[start:])
			}
		}
		return 0, 0
	}
	var rec Record
	for next := r.entry.Sequence; start < limit && next <= r.seq; {
		length := int(binary.BigEndian.Uint32(r.buf[start:]))
		if length == 0 {
			start = int(format.NextBlock(int64(start)))
			continue
		}
		if next == r.seq {
			return start, length + format.RecordLenBias
		}
		n, err := DecodeRecord(r.buf[start:], &rec)
		if err != nil {
			break
		}
		start, next = start+n, rec.Last()+1
	}
	return 0, 0
}

func (r *fragmentRead) finish(f *Fragment) {
	if r.slab != nil {
		r.slab.Release()
	}
	r.s.reads.activeCount--
	r.done(f)
	r.s.stepReads()
}
