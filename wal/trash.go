package wal

import (
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// minTrashedBytes is the size below which a file is unlinked at once.
	minTrashedBytes = 256 << 10
	// minFreeBytesForTrash is the free space below which removals are not paced. It is far more than can be written
	// between two lookups of the free space.
	minFreeBytesForTrash = 2 << 30
	// A file in the trash has a serial number and one of these suffixes, which says how it got there.
	renamedSuffix = ".old"
	linkedSuffix  = ".replaced"
)

// trash frees the space of large files a little at a time, because commits wait while a file system frees or discards
// many blocks. A file loses its name at once, by a rename into the trash directory. There it is truncated in steps and
// then unlinked. Whenever something fails, such as truncating a file that is in use, it is unlinked whole.
//
// Nothing reads the trash. A shutdown does not wait for it, and the next start resumes.
type trash struct {
	s *Store
	// dir exists only while it has files.
	dir     string
	dirMade bool
	// files are freed in order. bytes is their total size, which shared also counts for the device.
	files      []trashedFile
	bytes      int64
	shared     *throttle.Backlog
	lastSerial uint64
	// moves counts the calls of take in progress. busy is set while the disk works for step.
	moves int
	busy  bool
	pace  removalPace
}

type trashedFile struct {
	path  string
	bytes int64
	// oldDir is where the file came from, or "" once the rename is durable.
	oldDir string
}

func newTrash(s *Store) trash {
	return trash{
		s: s, dir: filepath.Join(s.o.Dir, format.TopicsDir, format.TrashName(s.o.Journal)),
		shared: &s.o.Budgets.Trash, pace: removalPace{device: s.o.Budgets},
	}
}

// TrashBytes returns the size of the removed files whose space is still to be freed.
func (s *Store) TrashBytes() int64 { return s.trash.bytes }

// Discard removes, in the background, a file that is no longer needed. A crash or a shutdown may leave it in place.
func (s *Store) Discard(path string) {
	s.trash.remove(path, s.trash.warnIfNotRemoved)
}

func (t *trash) warnIfNotRemoved(op *ring.Op) {
	if op.Err != nil && !diskio.NotExist(op.Err) {
		t.s.log.Warn("cannot remove an obsolete file", logevent.FileRemoveFailed.Attr(), "path", op.Path, "err", op.Err)
	}
}

// isPaced reports whether there is enough free space to take time over removals.
func (t *trash) isPaced() bool {
	s := t.s
	return s.o.PaceRemovals && s.freeSpace.bytes >= minFreeBytesForTrash && !t.shared.IsUrgent(s.now)
}

func (t *trash) isStopped() bool { return t.s.err != nil || t.s.closing.started }

// remove takes the place of a ring.Remove, and calls then when the name is gone or cannot be removed.
func (t *trash) remove(path string, then func(*ring.Op)) {
	unlink := ring.Op{Kind: ring.Remove, Path: path}
	t.take(ring.Rename, path, renamedSuffix, func(f *trashedFile) {
		if f == nil {
			t.s.submit(unlink, then)
			return
		}
		f.oldDir = filepath.Dir(path)
		t.add(*f)
		then(&unlink)
	})
}

// removeInOrder is Store.submitInOrder for removals and the directory flushes that make them durable.
func (t *trash) removeInOrder(steps []ring.Op, fail func(*ring.Op) bool, done func()) {
	rest := func() { t.removeInOrder(steps[1:], fail, done) }
	switch {
	case len(steps) == 0:
		done()
	case steps[0].Kind == ring.Remove:
		t.remove(steps[0].Path, func(op *ring.Op) {
			if !fail(op) {
				rest()
			}
		})
	case t.dirMade: // a rename changes two directories
		t.s.submitInOrder(t.renameFlushes(steps[0].Path), fail, rest)
	default:
		t.s.submitInOrder(steps[:1], fail, rest)
	}
}

// renameFlushes returns the operations that make the renames from oldDir durable.
func (t *trash) renameFlushes(oldDir string) []ring.Op {
	return []ring.Op{
		{Kind: ring.SyncDir, Path: filepath.Dir(t.dir)},
		{Kind: ring.SyncDir, Path: t.dir},
		{Kind: ring.SyncDir, Path: oldDir},
	}
}

// replace is Store.submitInOrder for steps that durably rename another file over path. If the old file is large, it
// first gets a link in the trash, so that the rename frees nothing.
func (t *trash) replace(path string, steps []ring.Op, fail func(*ring.Op) bool, done func()) {
	t.take(ring.Link, path, linkedSuffix, func(f *trashedFile) {
		if f == nil {
			t.s.submitInOrder(steps, fail, done)
			return
		}
		t.s.submitInOrder(steps, func(op *ring.Op) bool {
			failed := fail(op)
			if failed {
				t.add(trashedFile{path: f.path}) // still needed; without a size it is only unlinked
			}
			return failed
		}, func() {
			t.add(*f)
			done()
		})
	})
}

// take renames or links a file into the trash directory. It passes nil to then if the file is to be freed at once.
func (t *trash) take(how ring.Kind, path, suffix string, then func(*trashedFile)) {
	if !t.isPaced() || t.isStopped() {
		then(nil)
		return
	}
	t.lastSerial++
	f := &trashedFile{path: filepath.Join(t.dir, strconv.FormatUint(t.lastSerial, 10)+suffix)}
	steps := []ring.Op{
		{Kind: ring.Freeable, Path: path},
		{Kind: ring.Mkdir, Path: t.dir, Path2: filepath.Dir(t.dir)},
		{Kind: how, Path: path, Path2: f.path},
	}
	t.moves++
	end := func(f *trashedFile) {
		t.moves--
		then(f)
	}
	t.s.submitInOrder(steps, func(op *ring.Op) bool {
		if op.Kind == ring.Freeable {
			f.bytes = op.Size
		}
		t.dirMade = t.dirMade || op.Kind == ring.Mkdir
		refused := op.Err != nil || f.bytes < minTrashedBytes // it may be on another file system
		if refused {
			end(nil)
		}
		return refused
	}, func() { end(f) })
}

func (t *trash) add(f trashedFile) {
	t.files, t.dirMade = append(t.files, f), true
	t.count(f.bytes)
}

func (t *trash) count(bytes int64) {
	t.bytes += bytes
	t.shared.Add(bytes)
}

// resume takes over the files that an earlier process left. If space is short it removes them now, because recovery
// has to write. No error here is worth failing a start.
func (t *trash) resume(io *diskio.Blocking) {
	t.dirMade = true
	free, err := io.Run(ring.Op{Kind: ring.StatFS, Path: t.dir})
	paced := err == nil && free.Size >= minFreeBytesForTrash
	list, err := io.Run(ring.Op{Kind: ring.ReadDir, Path: t.dir})
	if err != nil {
		t.s.log.Warn("cannot list the files that await removal", logevent.FileRemoveFailed.Attr(),
			"path", t.dir, "err", err)
		return
	}
	for _, name := range list.Names {
		suffix := filepath.Ext(name)
		serial, err := strconv.ParseUint(strings.TrimSuffix(name, suffix), 10, 63)
		if err != nil || (suffix != renamedSuffix && suffix != linkedSuffix) {
			continue // the broker did not put it there
		}
		t.lastSerial = max(t.lastSerial, serial)
		f := trashedFile{path: filepath.Join(t.dir, name), oldDir: t.dir}
		if !paced {
			if _, err := io.Run(ring.Op{Kind: ring.Remove, Path: f.path}); err == nil {
				continue
			}
		}
		// A linked file gets no size and so is never truncated, because its replacement may not be durable.
		op, err := io.Run(ring.Op{Kind: ring.Freeable, Path: f.path})
		if err == nil && suffix == renamedSuffix {
			f.bytes = op.Size
		}
		t.add(f)
	}
}

// step starts the next piece of work, if it is due.
func (t *trash) step() {
	s := t.s
	t.pace.observe(s.now, s.writer.totalAddedBytes, t.bytes)
	switch {
	case t.busy || s.recovering:
	case t.isStopped():
		t.files = nil
		t.count(-t.bytes) // the device's other stores must not rely on this space
	case len(t.files) == 0:
		t.removeDir()
	case !t.isPaced():
		t.unlinkFirst()
	case s.now >= t.pace.nextStepAt():
		t.freePiece()
	}
}

func (t *trash) nextStepAt() time.Duration {
	if t.busy || len(t.files) == 0 || t.s.recovering {
		return Never
	}
	return t.pace.nextStepAt()
}

// freePiece frees as much of the first file as the pace allows.
func (t *trash) freePiece() {
	f := t.files[0]
	keep := (f.bytes - t.pace.stepBytes() + ring.ShrinkAlignment - 1) &^ (ring.ShrinkAlignment - 1)
	switch {
	case keep <= 0:
		t.unlinkFirst()
	case f.oldDir != "":
		t.flushRename(f.oldDir)
	default:
		t.shrinkFirst(keep)
	}
}

// flushRename makes sure that no power cut brings the first file back, truncated, under its old name.
func (t *trash) flushRename(oldDir string) {
	t.busy = true
	t.s.submitInOrder(t.renameFlushes(oldDir), func(op *ring.Op) bool {
		if op.Err == nil || diskio.NotExist(op.Err) { // a deleted topic's directories are gone by now
			return false
		}
		// The kernel reports a failed flush only once, so a sweep could not trust its own flush of this directory.
		t.busy = false
		t.s.fail("flush directory", op.Path, op.Err)
		return true
	}, func() { t.busy, t.files[0].oldDir = false, "" })
}

func (t *trash) shrinkFirst(keep int64) {
	f := t.files[0]
	t.busy = true
	t.pace.begin(t.s.now)
	t.s.submit(ring.Op{Kind: ring.Shrink, Path: f.path, Size: keep}, func(op *ring.Op) {
		if op.Err != nil {
			t.unlinkFirst() // which changes nothing for those who still have the file
			return
		}
		t.files[0].bytes = keep
		t.endStep(f.bytes - keep)
	})
}

func (t *trash) unlinkFirst() {
	f := t.files[0]
	t.busy = true
	t.pace.begin(t.s.now)
	t.s.submit(ring.Op{Kind: ring.Remove, Path: f.path}, func(op *ring.Op) {
		t.warnIfNotRemoved(op)
		t.files = t.files[1:]
		t.endStep(f.bytes)
	})
}

func (t *trash) endStep(freedBytes int64) {
	t.busy = false
	t.count(-freedBytes)
	if t.isPaced() {
		t.pace.end(freedBytes)
	}
}

// removeDir removes the empty trash directory. That fails harmlessly if a file arrives meanwhile.
func (t *trash) removeDir() {
	if !t.dirMade || t.moves > 0 {
		return
	}
	t.busy, t.dirMade, t.files = true, false, nil
	t.s.submit(ring.Op{Kind: ring.Remove, Path: t.dir}, func(*ring.Op) { t.busy = false })
}
