package wal

import (
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// trashStage is the progress of a trashedFile:
//
//	found ─► measured ─► dirMade ─► moved ─► renameFlushed ─► shrinking ─► unlinked
//	                        └─────► linked ───────┘
//
// A file that cannot enter the trash is refused, and one that may not be truncated becomes whole. Both are unlinked
// next, as is any file that one step can free.
type trashStage uint8

const (
	// stageFound has only its old name, and an unknown size.
	stageFound trashStage = iota
	// stageMeasured is large enough for the trash, whose directory may be missing.
	stageMeasured
	// stageDirMade can be renamed or linked into the trash.
	stageDirMade
	// stageRefused stays out of the trash: it is small, has other links, or is on another file system.
	stageRefused
	// stageLinked has both names, until another file durably replaces it under the old one.
	stageLinked
	// stageMoved has lost its old name, but a power cut could bring that back.
	stageMoved
	// stageRenameFlushed has durably lost its old name.
	stageRenameFlushed
	// stageShrinking has been truncated at least once.
	stageShrinking
	// stageWhole must keep its contents, because others have it open or may still have it under its old name.
	stageWhole
	stageUnlinked
)

// trashedFile is a file that is being removed. It does no I/O: nextOp chooses an operation, and apply takes its result.
type trashedFile struct {
	stage trashStage
	// oldPath is where the file comes from, and path its name in the trash.
	oldPath, path string
	// replaced is set if the file keeps its old name until another file is renamed over it.
	replaced bool
	// bytes is how much is left to free.
	bytes int64
	// unflushedDirs are the directories that must be flushed to make the rename durable.
	unflushedDirs []string
}

// isEntering reports whether the file is still on its way into the trash.
func (f *trashedFile) isEntering() bool { return f.stage < stageRefused }

// nextOp returns the file's next operation, which frees up to stepBytes. There is none in stageLinked and
// stageUnlinked.
func (f *trashedFile) nextOp(limits trashLimits, stepBytes int64) ring.Op {
	dir := filepath.Dir(f.path)
	keep := (f.bytes - stepBytes + limits.stepBytes - 1) &^ (limits.stepBytes - 1)
	switch {
	case f.stage == stageFound:
		return ring.Op{Kind: ring.Freeable, Path: f.oldPath}
	case f.stage == stageMeasured:
		return ring.Op{Kind: ring.Mkdir, Path: dir, Path2: filepath.Dir(dir)}
	case f.stage == stageDirMade && f.replaced:
		return ring.Op{Kind: ring.Link, Path: f.oldPath, Path2: f.path}
	case f.stage == stageDirMade:
		return ring.Op{Kind: ring.Rename, Path: f.oldPath, Path2: f.path}
	case f.stage == stageRefused:
		return ring.Op{Kind: ring.Remove, Path: f.oldPath}
	case f.stage == stageWhole, keep <= 0:
		return ring.Op{Kind: ring.Remove, Path: f.path}
	case f.stage == stageMoved && !mutant.Is("trash-shrunk-before-flush"):
		return ring.Op{Kind: ring.SyncDir, Path: f.unflushedDirs[0]}
	}
	// Otherwise a power cut could bring the file back, truncated, under its old name.
	if (f.stage != stageRenameFlushed && f.stage != stageShrinking) || len(f.unflushedDirs) > 0 {
		invariant.Fail("wal.shrink_after_durable_rename", "path", f.path, "stage", f.stage, "dirs", f.unflushedDirs)
	}
	return ring.Op{Kind: ring.Shrink, Path: f.path, Size: keep}
}

// apply advances the file by the result of the operation that nextOp returned. It returns an error only for a failed
// flush, after which the file stays as it is.
func (f *trashedFile) apply(limits trashLimits, op *ring.Op) error {
	switch {
	case f.isEntering() && op.Err != nil:
		f.stage = stageRefused
	case op.Kind == ring.Freeable && op.Size < limits.minFileBytes:
		f.stage = stageRefused
	case op.Kind == ring.Freeable:
		f.stage, f.bytes = stageMeasured, op.Size
	case op.Kind == ring.Mkdir:
		f.stage = stageDirMade
	case op.Kind == ring.Link:
		f.stage = stageLinked
	case op.Kind == ring.Rename:
		f.markMoved(filepath.Dir(f.oldPath))
	case op.Kind == ring.SyncDir:
		if op.Err != nil && !diskio.NotExist(op.Err) { // a deleted topic's directories are gone by now
			return op.Err
		}
		f.unflushedDirs = f.unflushedDirs[1:]
		if len(f.unflushedDirs) == 0 {
			f.stage = stageRenameFlushed
		}
	case op.Kind == ring.Shrink && op.Err != nil:
		f.stage = stageWhole // unlinking changes nothing for those who still have the file
	case op.Kind == ring.Shrink:
		f.stage, f.bytes = stageShrinking, op.Size
	case op.Kind == ring.Remove:
		f.stage, f.bytes = stageUnlinked, 0
	}
	return nil
}

// markMoved notes that the file was renamed from oldDir into the trash.
func (f *trashedFile) markMoved(oldDir string) {
	f.stage, f.unflushedDirs = stageMoved, dirsOfRename(oldDir, filepath.Dir(f.path))
}

// dirsOfRename returns the directories whose flush makes a rename from oldDir into the trash durable. The trash's
// directory may be new itself.
func dirsOfRename(oldDir, trashDir string) []string {
	return []string{filepath.Dir(trashDir), trashDir, oldDir}
}
