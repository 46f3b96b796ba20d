package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// maxAtomicWrites bounds how many files are being published at once, each through a buffer of
	// atomicWriteBufferBytes.
	maxAtomicWrites        = 4
	atomicWriteBufferBytes = 64 << 10
	// atomicWriteFlushBytes is how much of a large file is written between flushes, unless there is a hurry. Commits
	// would wait for one flush of all of it.
	atomicWriteFlushBytes = 512 << 10
	// sideFileDrainTime is the time over which queued side files are spread. They block their partition's trim, so it
	// must be well below the time between two sweeps, each of which may queue more.
	sideFileDrainTime = 5 * time.Second
)

// atomicWrite replaces a whole file: it is written under a temporary name, flushed and renamed.
type atomicWrite struct {
	path string
	// build returns the contents, part by part; it is called again for each attempt.
	build func() [][]byte
	// bestEffort marks a redundant file: its directory is not flushed, and a failure is only logged.
	bestEffort bool
	// unflushed, with bestEffort, skips the flush of the file too. A power cut may then leave it torn.
	unflushed bool
	// st is the stream that the file belongs to, or nil.
	st *stream
	// work is the background work that the write belongs to, if any.
	work stat.Work
	// done is called once the file has its final name. It is not called after a failure.
	done func()
	// onMissingDir, if set, is called instead if the directory does not exist.
	onMissingDir func()
}

// atomicWriter runs atomic writes in order, a few at a time. Writes to the same path never overlap, because they share
// the temporary name.
type atomicWriter struct {
	s           *Store
	queue       []*atomicWrite
	activePaths []string // paths that are being published
	freeSlabs   []*ring.Slab
	allSlabs    []*ring.Slab
	// pace spreads the side files of streams. A sweep or a retention pass can queue one for every partition.
	pace filePace
}

func (p *atomicWriter) init(s *Store) error {
	p.s = s
	for range maxAtomicWrites {
		slab := s.o.Pool.Get(atomicWriteBufferBytes)
		if slab == nil {
			return fmt.Errorf("store: the buffer pool is too small for %d buffers of %d bytes: %w",
				maxAtomicWrites, atomicWriteBufferBytes, ErrNoMemory)
		}
		p.allSlabs = append(p.allSlabs, slab)
		p.freeSlabs = append(p.freeSlabs, slab)
	}
	return nil
}

func (p *atomicWriter) free() {
	for _, slab := range p.allSlabs {
		slab.Release()
	}
	p.allSlabs, p.freeSlabs = nil, nil
}

// growBuffers lets more files be published at once, as far as there is memory.
func (p *atomicWriter) growBuffers(n int) {
	for len(p.allSlabs) < n {
		slab := p.s.o.Pool.Get(atomicWriteBufferBytes)
		if slab == nil {
			return
		}
		p.allSlabs = append(p.allSlabs, slab)
		p.freeSlabs = append(p.freeSlabs, slab)
	}
}

// cancel drops the queued writes for which the predicate is true.
func (p *atomicWriter) cancel(which func(*atomicWrite) bool) {
	p.queue = slices.DeleteFunc(p.queue, func(pub *atomicWrite) bool {
		if !which(pub) {
			return false
		}
		if pub.st != nil {
			pub.st.sideFileJobs--
		}
		return true
	})
}

// busy reports whether any write is in progress or queued.
func (p *atomicWriter) busy() bool { return len(p.queue) > 0 || len(p.freeSlabs) < len(p.allSlabs) }

// has reports whether a write of path is in progress or queued.
func (p *atomicWriter) has(path string) bool {
	return slices.Contains(p.activePaths, path) ||
		slices.ContainsFunc(p.queue, func(pub *atomicWrite) bool { return pub.path == path })
}

func (p *atomicWriter) add(pub *atomicWrite) {
	if pub.st != nil && pub.st.dropped {
		return // a new write would only delay the stream's deletion
	}
	if pub.st != nil {
		pub.st.sideFileJobs++
	}
	if pub.st == nil { // snapshots go first, because trimming the journal waits for them
		i := slices.IndexFunc(p.queue, func(o *atomicWrite) bool { return o.st != nil })
		if i < 0 {
			i = len(p.queue)
		}
		p.queue = slices.Insert(p.queue, i, pub)
	} else {
		p.queue = append(p.queue, pub)
	}
	p.step()
}

func (p *atomicWriter) step() {
	for len(p.freeSlabs) > 0 && p.s.err == nil {
		i := slices.IndexFunc(p.queue, func(pub *atomicWrite) bool { return !slices.Contains(p.activePaths, pub.path) })
		if i < 0 {
			return
		}
		pub := p.queue[i]
		if pub.st != nil && !p.pace.tryStartQueued(p.s, len(p.queue), sideFileDrainTime) {
			return
		}
		if i == 0 {
			p.queue = p.queue[1:] // avoids shifting a long queue
		} else {
			p.queue = slices.Delete(p.queue, i, i+1)
		}
		p.activePaths = append(p.activePaths, pub.path)
		slab := p.freeSlabs[len(p.freeSlabs)-1]
		p.freeSlabs = p.freeSlabs[:len(p.freeSlabs)-1]
		p.start(pub, slab)
	}
}

// end frees a write's buffer, calls its done if it succeeded, and starts the next write.
func (p *atomicWriter) end(pub *atomicWrite, slab *ring.Slab, ok bool) {
	p.freeSlabs = append(p.freeSlabs, slab)
	p.activePaths = slices.DeleteFunc(p.activePaths, func(path string) bool { return path == pub.path })
	if pub.st != nil {
		pub.st.sideFileJobs--
	}
	if ok && pub.done != nil {
		pub.done()
	}
	if ok && pub.st != nil && pub.st.sideFileJobs == 0 {
		p.s.trims.retryBlocked(pub.st)
	}
	p.step()
}

func (p *atomicWriter) start(pub *atomicWrite, slab *ring.Slab) {
	s := p.s
	if s.err != nil || (pub.st != nil && pub.st.dropped) {
		p.end(pub, slab, false)
		return
	}
	tmp := pub.path + format.TmpSuffix
	fd := -1
	fail := func(op *ring.Op) bool {
		if op.Err == nil {
			return false
		}
		err := op.Err
		if fd >= 0 {
			s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
		}
		p.failed(pub, slab, err)
		return true
	}
	flags := ring.Create
	if pub.unflushed {
		flags |= ring.Exclusive
	}
	s.submitAs(pub.work, ring.Op{Kind: ring.Open, Path: tmp, Flags: flags}, func(op *ring.Op) {
		if pub.unflushed && errors.Is(op.Err, fs.ErrExist) { // a file with earlier content needs the flush; see rename
			pub.unflushed = false
			p.start(pub, slab)
			return
		}
		if fail(op) {
			return
		}
		fd = op.FD
		s.submitInOrder(pub.work, []ring.Op{{Kind: ring.Truncate, FD: fd}}, fail, func() {
			p.write(pub.work, fd, slab, pub.build(), 0, fail, func() {
				p.rename(pub, slab, fd, func(op *ring.Op) bool {
					if op.Kind == ring.Close {
						fd = -1
					}
					return fail(op)
				})
			})
		})
	})
}

// write writes the parts through the slab.
func (p *atomicWriter) write(
	work stat.Work, fd int, slab *ring.Slab, parts [][]byte, off int64, fail func(*ring.Op) bool, done func(),
) {
	buf := slab.Bytes()[:atomicWriteBufferBytes]
	n := 0
	for len(parts) > 0 && n < len(buf) {
		c := copy(buf[n:], parts[0])
		n += c
		if parts[0] = parts[0][c:]; len(parts[0]) == 0 {
			parts = parts[1:]
		}
	}
	if n == 0 {
		done()
		return
	}
	steps, end := []ring.Op{{Kind: ring.Write, FD: fd, Off: off, Buf: buf[:n]}}, off+int64(n)
	if end%atomicWriteFlushBytes == 0 && !p.s.pausesDisabled && !p.s.Hurries() {
		steps = append(steps, ring.Op{Kind: ring.Sync, FD: fd})
	}
	p.s.submitInOrder(work, steps, fail, func() { p.write(work, fd, slab, parts, end, fail, done) })
}

// rename flushes the file and gives it its name.
func (p *atomicWriter) rename(pub *atomicWrite, slab *ring.Slab, fd int, fail func(*ring.Op) bool) {
	// Redundant files are flushed too. Otherwise a crash could leave the temporary file's earlier content, which may be
	// well-formed, under the final name.
	steps := []ring.Op{
		{Kind: ring.Sync, FD: fd}, {Kind: ring.Close, FD: fd},
		{Kind: ring.Rename, Path: pub.path + format.TmpSuffix, Path2: pub.path},
	}
	if pub.unflushed {
		steps = steps[1:]
	}
	done := func() { p.end(pub, slab, true) }
	if pub.bestEffort {
		p.s.submitInOrder(pub.work, steps, fail, done)
		return
	}
	steps = append(steps, ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(pub.path)})
	p.s.trash.beginReplace(pub.path, func(old *trashedFile) {
		p.s.submitInOrder(pub.work, steps, func(op *ring.Op) bool {
			stop := fail(op)
			if stop {
				p.s.trash.endReplace(old, false)
			}
			return stop
		}, func() {
			p.s.trash.endReplace(old, true)
			done()
		})
	})
}

func (p *atomicWriter) failed(pub *atomicWrite, slab *ring.Slab, err error) {
	s := p.s
	switch {
	case pub.st != nil && pub.st.dropped && diskio.NotExist(err):
	case pub.onMissingDir != nil && diskio.NotExist(err):
		defer pub.onMissingDir()
	case pub.bestEffort:
		if pub.st != nil {
			pub.st.hasTempFiles = true
		}
		s.log.Warn("cannot write a redundant file; it will be rebuilt when needed", logevent.IndexWriteFailed.Attr(),
			"path", pub.path, "err", err)
	case s.retryOnShortage("publish "+pub.path, err, func() { p.start(pub, slab) }):
		return
	default:
		s.fail("publish", pub.path, err)
	}
	p.end(pub, slab, false)
}
