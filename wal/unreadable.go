package wal

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
)

// maxProbedBlocks is how many blocks a probe tries before it considers a file unreadable.
const maxProbedBlocks = 16

// mediaError reports whether a read failed because of the storage medium. Buffered reads return EIO. Direct reads may
// also return ENODATA for a medium error, or EILSEQ for a failed integrity check (Linux, block/blk-core.c).
func mediaError(err error) bool {
	return errors.Is(err, unix.EIO) || errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EILSEQ)
}

// failedReads are reads of a segment that have failed, by offset.
type failedReads map[int64]failedReadRange

// failedReadRange holds the end offset of a failed read, and Store.readProbeCount after the probe that followed it.
type failedReadRange struct {
	end         int64
	probeNumber uint64
}

// clearFailedRead forgets an earlier failure at off if a successful read up to end covers it.
func (seg *segment) clearFailedRead(off, end int64) {
	if p, ok := seg.failedReads[off]; ok && end >= p.end {
		delete(seg.failedReads, off)
	}
}

// classifyReadError calls then with the error for a failed read from off to end. begun is Store.readProbeCount when the
// read was submitted.
//
// On a node with peers, a range counts as corrupt once two reads of it, one after the other, have failed while a probe
// of the same file succeeded. A disk that is unavailable as a whole is thus not mistaken for corruption.
func (s *Store) classifyReadError(seg *segment, off, end int64, seq Sequence, begun uint64, err error, then func(error)) {
	path := seg.st.path(seg)
	failed := fmt.Errorf("read segment %s: %w", path, err)
	if !s.hasPeers || s.recovering || !mediaError(err) {
		delete(seg.failedReads, off)
		then(failed)
		return
	}
	s.probeReadable(path, func(ok bool) {
		before, again := seg.failedReads[off]
		switch {
		case !ok:
			delete(seg.failedReads, off)
		case again && begun >= before.probeNumber:
			failed = &CorruptionError{Path: path, Offset: off, Stream: seg.st.id, Sequence: seq,
				Cause: fmt.Errorf("the disk cannot read this block: %w", err)}
		case !again:
			s.readProbeCount++
			if seg.failedReads == nil {
				seg.failedReads = failedReads{}
			}
			seg.failedReads[off] = failedReadRange{end, s.readProbeCount}
		}
		then(failed)
	})
}

// probeReadable reports whether the disk, not the page cache, returns any of the first blocks of a file.
func (s *Store) probeReadable(path string, then func(ok bool)) {
	slab := s.o.Pool.Get(ring.BlockSize)
	if slab == nil {
		then(false)
		return
	}
	s.submit(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly | ring.Direct}, func(op *ring.Op) {
		if op.Err != nil {
			slab.Release()
			then(false)
			return
		}
		fd, direct := op.FD, op.Direct
		end := func(ok bool) {
			s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
			slab.Release()
			then(ok)
		}
		var try func(block int)
		try = func(block int) {
			s.submit(ring.Op{Kind: ring.Read, FD: fd, Off: int64(block) * ring.BlockSize, Buf: slab.Bytes()[:ring.BlockSize]}, func(op *ring.Op) {
				switch {
				case op.Err == nil:
					end(op.N > 0)
				case block+1 == maxProbedBlocks || !mediaError(op.Err):
					end(false)
				default:
					try(block + 1)
				}
			})
		}
		if !direct {
			end(false) // a read from the page cache would prove nothing
			return
		}
		try(0)
	})
}
