package journal

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// readWindow is how much of a journal file is read at a time; smallWindow is what does where the pool is short.
	readWindow  = 4 << 20
	smallWindow = 256 << 10
)

// roundReader reads rounds out of journal files, through a window that it moves over one file at a time. The window's
// slab is never written again, so that rounds may keep it.
type roundReader struct {
	io      *diskio.Blocking
	pool    *ring.Pool
	journal int

	// ahead is how much to read at least, where the file and the pool have it.
	ahead int

	slab *ring.Slab
	file *File
	// base is where in the file the window starts, n how many bytes it has.
	base int64
	n    int
}

// found is a round in the window, or the reason why there is none.
type found struct {
	RoundHeader
	// buf is the padded round; valid until the next call of the reader, or with a reference of the slab.
	buf []byte
	// bad is nil, or says why no round is there.
	bad error
	// joined is the whole round, with one reference, once the runs of a split one were read.
	joined *Round
}

// at looks for a round at off of f. The error is one of the disk or of the pool; bytes that are no round are no error.
func (rd *roundReader) at(f *File, off int64) (found, error) {
	if off+ring.BlockSize > f.Size {
		return found{bad: errRoundShort}, nil
	}
	b, err := rd.window(f, off, ring.BlockSize)
	if err != nil {
		return found{}, err
	}
	h, bad := PeekRoundHeader(b, rd.journal, f.Key)
	if bad != nil {
		return found{bad: bad}, nil
	}
	padded := format.BlockAlign(h.Size)
	if off+int64(padded) > f.Size {
		return found{bad: errRoundShort}, nil
	}
	if b, err = rd.window(f, off, padded); err != nil {
		return found{}, err
	}
	return found{RoundHeader: h, buf: b, bad: verifyRound(b, &h, f.Key)}, nil
}

// sure is at, read until the disk has said the same twice: a read may be given what is elsewhere, or what was there before.
func (rd *roundReader) sure(f *File, off int64) (found, error) {
	last, err := rd.at(f, off)
	for range 2 {
		if err != nil {
			return last, err
		}
		rd.close()
		was := last
		if last, err = rd.at(f, off); err == nil && (last.bad == nil) == (was.bad == nil) && last.Sum == was.Sum {
			break
		}
	}
	return last, err
}

// window returns n bytes of f from off, both multiples of the block size and within the file.
func (rd *roundReader) window(f *File, off int64, n int) ([]byte, error) {
	if rd.slab != nil && rd.file == f && off >= rd.base && off+int64(n) <= rd.base+int64(rd.n) {
		at := int(off - rd.base)
		return rd.slab.Bytes()[at : at+n : at+n], nil
	}
	rd.close()
	rest := int(min(f.Size-off, int64(rd.ahead)))
	slab := rd.pool.Get(max(n, rest))
	if slab == nil {
		slab = rd.pool.Get(max(n, min(rest, smallWindow)))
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
	rd.slab, rd.file, rd.base, rd.n = slab, f, off, op.N&^(ring.BlockSize-1)
	return slab.Bytes()[:n:n], nil
}

// close gives the window back.
func (rd *roundReader) close() {
	if rd.slab != nil {
		rd.slab.Release()
	}
	rd.slab = nil
}

// load makes a Round of what was found, with one reference.
func (rd *roundReader) load(rounds *roundPool, v *found) (*Round, error) {
	if v.joined != nil {
		return v.joined, nil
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
