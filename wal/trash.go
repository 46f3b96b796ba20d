package wal

import (
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A file in the trash has a serial number and one of these suffixes, which says how it got there.
const (
	renamedSuffix = ".old"
	linkedSuffix  = ".replaced"
)

// removalDrainTime is the time over which queued removals are spread.
const removalDrainTime = 15 * time.Second

// trashLimits are the thresholds of the trash.
type trashLimits struct {
	// minFileBytes is the size below which a file is unlinked at once.
	minFileBytes int64
	// minFreeBytes is the free space below which removals are not paced. It is far more than can be written between two
	// lookups of the free space.
	minFreeBytes int64
	// stepBytes is what one step frees, unless publishers are faster. Files are truncated to its multiples.
	stepBytes int64
}

var (
	defaultTrashLimits = trashLimits{minFileBytes: 256 << 10, minFreeBytes: 2 << 30, stepBytes: ring.MinShrinkAlignment}
	// tinyTrashLimits are those of StoreOptions.TinyTrash.
	tinyTrashLimits = trashLimits{minFileBytes: ring.BlockSize, minFreeBytes: 256 << 10, stepBytes: ring.BlockSize}
)

// trash frees the space of large files a little at a time, because commits wait while a file system frees or discards
// many blocks. A file loses its name at once, by a rename into the trash directory. There it is truncated in steps and
// then unlinked. Whenever something fails, such as truncating a file that is in use, it is unlinked whole.
//
// Each trashedFile chooses its own operations. The trash submits them: at once while a file enters, and afterwards for
// one file at a time, at the pace of removalPace.
//
// Nothing reads the trash. A shutdown does not wait for it, and the next start resumes.
type trash struct {
	s      *Store
	limits trashLimits
	// dir exists only while it has files.
	dir     string
	dirMade bool
	// files are freed in order. bytes is their total size, which shared also counts for the device.
	files      []*trashedFile
	bytes      int64
	shared     *throttle.Backlog
	lastSerial uint64
	// moves counts the files that are entering. busy is set while the disk works for step.
	moves int
	busy  bool
	pace  removalPace
	// entryPace spreads the calls of remove, which frees small files at once.
	entryPace filePace
}

func newTrash(s *Store) trash {
	limits := defaultTrashLimits
	if s.o.TinyTrash {
		limits = tinyTrashLimits
	}
	return trash{
		s: s, limits: limits, dir: filepath.Join(s.o.Dir, format.TopicsDir, format.TrashName(s.o.Journal)),
		shared: &s.o.Budgets.Trash, pace: removalPace{device: s.o.Budgets, minStepBytes: limits.stepBytes},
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
	return s.o.PaceRemovals && s.freeSpace.bytes >= t.limits.minFreeBytes && !t.shared.IsUrgent(s.now)
}

func (t *trash) isStopped() bool { return t.s.err != nil || t.s.closing.started }

// tryStartRemoval reports whether the next of that many queued removals may start now.
func (t *trash) tryStartRemoval(queued int) bool {
	return !t.s.pauseIfDue() && (!t.isPaced() || t.entryPace.tryStartQueued(t.s, queued, removalDrainTime))
}

// remove takes the place of a ring.Remove, and calls then when the name is gone or cannot be removed.
func (t *trash) remove(path string, then func(*ring.Op)) {
	t.s.work.count(stat.WorkRemoval)
	t.enter(t.newFile(path, renamedSuffix), func(f *trashedFile) {
		if f.stage == stageRefused {
			t.s.submitAs(stat.WorkRemoval, f.nextOp(t.limits, 0), then)
			return
		}
		t.add(f)
		then(&ring.Op{Kind: ring.Remove, Path: path})
	})
}

// dirsOfRemovals returns the directories whose flush makes the removals from dir durable.
func (t *trash) dirsOfRemovals(dir string) []string {
	if t.dirMade {
		return dirsOfRename(dir, t.dir)
	}
	return []string{dir}
}

// beginReplace prepares for renaming another file over path. If the old file is large, it gets a link in the trash, so
// that the rename frees nothing. then must see to it that endReplace is called.
func (t *trash) beginReplace(path string, then func(old *trashedFile)) {
	t.enter(t.newFile(path, linkedSuffix), then)
}

// endReplace frees the file of beginReplace. durable says whether its replacement is.
func (t *trash) endReplace(old *trashedFile, durable bool) {
	switch {
	case old.stage != stageLinked:
		return
	case durable:
		old.stage = stageRenameFlushed
	default:
		old.stage, old.bytes = stageWhole, 0 // it is still needed, so its link frees nothing
	}
	t.add(old)
}

// newFile returns a file that is about to enter the trash, or is refused because removals are not paced.
func (t *trash) newFile(oldPath, suffix string) *trashedFile {
	if !t.isPaced() || t.isStopped() {
		return &trashedFile{stage: stageRefused, oldPath: oldPath}
	}
	t.lastSerial++
	path := filepath.Join(t.dir, strconv.FormatUint(t.lastSerial, 10)+suffix)
	return &trashedFile{stage: stageFound, oldPath: oldPath, path: path, replaced: suffix == linkedSuffix}
}

// enter runs a file's operations until it is in the trash or refused, and then passes it to then.
func (t *trash) enter(f *trashedFile, then func(*trashedFile)) {
	if !f.isEntering() {
		then(f)
		return
	}
	t.moves++
	work := stat.WorkRemoval
	if f.replaced {
		work = stat.WorkCheckpoint
	}
	t.s.submitAs(work, f.nextOp(t.limits, 0), func(op *ring.Op) {
		t.moves--
		t.dirMade = t.dirMade || op.Kind == ring.Mkdir
		_ = f.apply(t.limits, op) // only a flush returns an error
		t.enter(f, then)
	})
}

func (t *trash) add(f *trashedFile) {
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
	paced := err == nil && free.Size >= t.limits.minFreeBytes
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
		f := &trashedFile{stage: stageWhole, path: filepath.Join(t.dir, name)}
		if !paced {
			if _, err := io.Run(ring.Op{Kind: ring.Remove, Path: f.path}); err == nil {
				continue
			}
		}
		// A linked file stays whole, because its replacement may not be durable.
		op, err := io.Run(ring.Op{Kind: ring.Freeable, Path: f.path})
		if err == nil && suffix == renamedSuffix {
			f.bytes = op.Size
			f.markMoved(t.dir) // its old directory is unknown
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
		t.advanceFirst(t.files[0].bytes + t.limits.stepBytes)
	case s.now >= t.pace.nextStepAt():
		t.advanceFirst(t.pace.stepBytes())
	}
}

func (t *trash) nextStepAt() time.Duration {
	if t.busy || len(t.files) == 0 || t.s.recovering {
		return Never
	}
	return t.pace.nextStepAt()
}

// advanceFirst submits the first file's next operation, which frees up to stepBytes.
func (t *trash) advanceFirst(stepBytes int64) {
	op := t.files[0].nextOp(t.limits, stepBytes)
	t.busy = true
	if op.Kind == ring.SyncDir {
		t.s.syncDir(stat.WorkRemoval, op.Path, t.onFirstAdvanced)
		return
	}
	t.pace.begin(t.s.now)
	t.s.submitAs(stat.WorkRemoval, op, t.onFirstAdvanced)
}

func (t *trash) onFirstAdvanced(op *ring.Op) {
	t.busy = false
	f := t.files[0]
	before := f.bytes
	if err := f.apply(t.limits, op); err != nil {
		// The kernel reports a failed flush only once, so a sweep could not trust its own flush of this directory.
		t.s.fail("flush directory", op.Path, err)
		return
	}
	if f.stage == stageUnlinked {
		t.warnIfNotRemoved(op)
		t.files = t.files[1:]
	}
	t.count(f.bytes - before)
	if t.isPaced() {
		t.pace.end(before - f.bytes)
	}
}

// removeDir removes the empty trash directory. That fails harmlessly if a file arrives meanwhile.
func (t *trash) removeDir() {
	if !t.dirMade || t.moves > 0 {
		return
	}
	t.busy, t.dirMade, t.files = true, false, nil
	t.s.submitAs(stat.WorkRemoval, ring.Op{Kind: ring.Remove, Path: t.dir}, func(*ring.Op) { t.busy = false })
}
