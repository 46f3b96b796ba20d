package wal

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
)

// probeBlocks is how many blocks of a segment are tried for one that can be read.
const probeBlocks = 16

// mediaError tells whether a read has failed for what is stored there. The kernel says EIO where it has read for the page cache, and past
// that ENODATA for a medium error, EILSEQ for a failed integrity check (block/blk-core.c, blk_errors).
func mediaError(err error) bool {
	return errors.Is(err, unix.EIO) || errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EILSEQ)
}

// badPlaces are reads of a segment that have failed, by offset.
type badPlaces map[int64]badPlace

// badPlace has the end of a read that has failed, and the number of the probe that went well then.
type badPlace struct {
	end   int64
	probe uint64
}

// hasRead takes note of a read from off to end that went well.
func (seg *segment) hasRead(off, end int64) {
	if p, ok := seg.unread[off]; ok && end >= p.end {
		delete(seg.unread, off)
	}
}

// failedRead calls then with the error of a read of a segment, from off to end, that has failed; begun is Store.probes of when it was
// submitted. Where other nodes have what a disk doesn't return any more, a place counts as damaged when it was read in vain twice, one after
// the other, while each time the disk returned another one: not if it is away as a whole.
func (s *Store) failedRead(seg *segment, off, end int64, seq Sequence, begun uint64, err error, then func(error)) {
	path := seg.st.path(seg)
	failed := fmt.Errorf("read segment %s: %w", path, err)
	if !s.copies || s.recovering || !mediaError(err) {
		delete(seg.unread, off)
		then(failed)
		return
	}
	s.probe(path, func(ok bool) {
		before, again := seg.unread[off]
		switch {
		case !ok:
			delete(seg.unread, off)
		case again && begun >= before.probe:
			failed = &CorruptionError{Path: path, Offset: off, Stream: seg.st.id, Sequence: seq,
				Cause: fmt.Errorf("the disk cannot read this block: %w", err)}
		case !again:
			s.probes++
			if seg.unread == nil {
				seg.unread = badPlaces{}
			}
			seg.unread[off] = badPlace{end, s.probes}
		}
		then(failed)
	})
}

// probe tells whether the disk, not the page cache, returns any of the first blocks of a file.
func (s *Store) probe(path string, then func(ok bool)) {
	slab := s.o.Pool.Get(ring.BlockSize)
	if slab == nil {
		then(false)
		return
	}
	s.do(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly | ring.Direct}, func(op *ring.Op) {
		if op.Err != nil {
			slab.Release()
			then(false)
			return
		}
		fd, direct := op.FD, op.Direct
		end := func(ok bool) {
			s.do(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
			slab.Release()
			then(ok)
		}
		var try func(block int)
		try = func(block int) {
			s.do(ring.Op{Kind: ring.Read, FD: fd, Off: int64(block) * ring.BlockSize, Buf: slab.Bytes()[:ring.BlockSize]}, func(op *ring.Op) {
				switch {
				case op.Err == nil:
					end(op.N > 0)
				case block+1 == probeBlocks || !mediaError(op.Err):
					end(false)
				default:
					try(block + 1)
				}
			})
		}
		if !direct {
			end(false) // the page cache would answer
			return
		}
		try(0)
	})
}
