package journal

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// readWindowBytes is how much of a journal file is read at a time. fallbackWindowBytes is the fallback if the pool
	// is low on memory.
	readWindowBytes     = 4 << 20
	fallbackWindowBytes = 256 << 10
)

// roundReader reads rounds out of journal files, through a window that it moves over one file at a time. The window's
// slab is never written again, so that rounds may keep it.
type roundReader struct {
	io        *diskio.Blocking
	pool      *ring.Pool
	journalID int

	// readAheadBytes is the minimum size of a read, as far as the file and the pool allow.
	readAheadBytes int

	slab *ring.Slab
	file *File
	// windowOff is the window's offset in the file, and windowLen its length.
	windowOff int64
	windowLen int
}

// readResult is a round in the window, or the reason why there is none.
type readResult struct {
	RoundHeader
	// buf is the padded round. It is valid until the reader's next call, or longer if the window's slab is retained.
	buf []byte
	// invalidReason says why the bytes are not an intact round. It is nil if they are.
	invalidReason error
	// reassembled is set for a split round once it has been reassembled from its run files. It has one reference.
	reassembled *Round
}

// readAt reads and verifies the round at off in f. Bytes that are not an intact round are reported in the result's
// invalidReason field. The error is for failures to read or to allocate.
func (rd *roundReader) readAt(f *File, off int64) (readResult, error) {
	if off+ring.BlockSize > f.Size {
		return readResult{invalidReason: errRoundTruncated}, nil
	}
	b, err := rd.window(f, off, ring.BlockSize)
	if err != nil {
		return readResult{}, err
	}
	h, invalid := PeekRoundHeader(b, rd.journalID, f.Key)
	if invalid != nil {
		return readResult{invalidReason: invalid}, nil
	}
	padded := format.BlockAlign(h.Size)
	if off+int64(padded) > f.Size {
		return readResult{invalidReason: errRoundTruncated}, nil
	}
	if b, err = rd.window(f, off, padded); err != nil {
		return readResult{}, err
	}
	return readResult{RoundHeader: h, buf: b, invalidReason: verifyRound(b, &h, f.Key)}, nil
}

// readUntilTwoAgree repeats readAt until two consecutive reads agree, three reads at most, because a disk can return
// misdirected or stale bytes.
func (rd *roundReader) readUntilTwoAgree(f *File, off int64) (readResult, error) {
	last, err := rd.readAt(f, off)
	for range 2 {
		if err != nil {
			return last, err
		}
		rd.dropWindow()
		previous := last
		if last, err = rd.readAt(f, off); err == nil && (last.invalidReason == nil) == (previous.invalidReason == nil) && last.Sum == previous.Sum {
			break
		}
	}
	return last, err
}

// window returns n bytes of f from off. Both must be multiples of the block size, and the range must lie within f.
func (rd *roundReader) window(f *File, off int64, n int) ([]byte, error) {
	if rd.slab != nil && rd.file == f && off >= rd.windowOff && off+int64(n) <= rd.windowOff+int64(rd.windowLen) {
		at := int(off - rd.windowOff)
		return rd.slab.Bytes()[at : at+n : at+n], nil
	}
	rd.dropWindow()
	rest := int(min(f.Size-off, int64(rd.readAheadBytes)))
	slab := rd.pool.Get(max(n, rest))
	if slab == nil {
		slab = rd.pool.Get(max(n, min(rest, fallbackWindowBytes)))
	}
	if slab == nil {
		return nil, format.ErrNoMemory
	}
	length := min(int64(len(slab.Bytes())), f.Size-off)
	op, err := rd.io.Run(ring.Op{Kind: ring.Read, FD: f.fd, Off: off, Buf: slab.Bytes()[:length]})
	if err == nil && op.N < n {
		err = &format.CorruptionError{Path: f.path, Offset: off + int64(op.N), Cause: ErrFileShort}
	}
	if err != nil {
		slab.Release()
		return nil, err
	}
	rd.slab, rd.file, rd.windowOff, rd.windowLen = slab, f, off, op.N&^(ring.BlockSize-1)
	return slab.Bytes()[:n:n], nil
}

// dropWindow releases the window, so that the next read goes to the disk.
func (rd *roundReader) dropWindow() {
	if rd.slab != nil {
		rd.slab.Release()
	}
	rd.slab = nil
}

// load turns a verified result into a Round with one reference.
func (rd *roundReader) load(rounds *roundPool, v *readResult) (*Round, error) {
	if v.reassembled != nil {
		return v.reassembled, nil
	}
	r := rounds.get()
	rd.slab.Retain()
	r.slab, r.buf = rd.slab, v.buf
	if err := r.load(&v.RoundHeader); err != nil {
		r.Release()
		return nil, err
	}
	return r, nil
}
