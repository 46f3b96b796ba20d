package wal

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
	"github.com/mortarmq/mortarmq/ring"
)

func TestTrashedFile_ChoosesItsOperations(t *testing.T) {
	limits := trashLimits{minFileBytes: 4, stepBytes: 4}
	entered := []string{"freeable t/p/f", "mkdir t/trash", "rename t/p/f"}
	flushed := slices.Concat(entered, []string{"sync-dir t", "sync-dir t/trash", "sync-dir t/p"})
	const unlink, unlinkOld = "remove t/trash/1", "remove t/p/f"
	then := func(first []string, rest ...string) []string { return slices.Concat(first, rest) }
	for name, c := range map[string]struct {
		bytes int64
		// Operations of the kind failing end with err.
		failing ring.Kind
		err     error
		want    []string
	}{
		"small":               {3, 0, nil, []string{"freeable t/p/f", unlinkOld}},
		"one step":            {4, 0, nil, then(entered, unlink)},
		"several steps":       {11, 0, nil, then(flushed, "shrink 8", "shrink 4", unlink)},
		"other file system":   {8, ring.Rename, syscall.EXDEV, then(entered, unlinkOld)},
		"in use":              {12, ring.Shrink, syscall.EAGAIN, then(flushed, "shrink 8", unlink)},
		"deleted directories": {8, ring.SyncDir, syscall.ENOENT, then(flushed, "shrink 4", unlink)},
		"failed flush":        {8, ring.SyncDir, syscall.EIO, then(entered, "sync-dir t")},
	} {
		f := &trashedFile{oldPath: "t/p/f", path: "t/trash/1"}
		var got []string
		for err := error(nil); err == nil && f.stage != stageUnlinked && len(got) <= len(c.want); {
			op := f.nextOp(limits, limits.stepBytes)
			subject := op.Path
			if op.Kind == ring.Shrink {
				subject = fmt.Sprint(op.Size)
			}
			got = append(got, fmt.Sprint(op.Kind, " ", subject))
			if op.Kind == ring.Freeable {
				op.Size = c.bytes
			}
			if op.Kind == c.failing {
				op.Err = c.err
			}
			err = f.apply(limits, &op)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTrashedFile_IsNeverShrunkWhileItsOldNameCanReturn(t *testing.T) {
	for _, f := range []trashedFile{
		{stage: stageLinked, bytes: obsoleteBytes},
		{stage: stageRenameFlushed, bytes: obsoleteBytes, unflushedDirs: []string{"topics"}},
	} {
		invarianttest.Want(t, "wal.shrink_after_durable_rename", func() {
			f.nextOp(defaultTrashLimits, removalStepBytes)
		})
	}
}
