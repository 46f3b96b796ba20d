package restore

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	backupdir "github.com/mortarmq/mortarmq/internal/backup"
	restorer "github.com/mortarmq/mortarmq/internal/restore"
)

func TestRestore_KeepsItsSegmentsWhenALaterStepFails(t *testing.T) {
	t.Parallel()
	_, backup := smallBackup(t)
	target := newStandalone(t)
	dir := target.options.DataDir
	obstacle := filepath.Join(dir, "journal/0/partitions.mmck")
	check(t, os.MkdirAll(obstacle, 0o750))
	wantText(t, refused(t, backup, dir), obstacle, "incomplete")
	check(t, os.Remove(obstacle))

	indexes, _ := filepath.Glob(filepath.Join(dir, "topics/2/0/*.mqi"))
	if len(indexes) != 1 {
		t.Fatalf("got the indexes %v, want one", indexes)
	}
	check(t, os.Remove(indexes[0])) // as a power cut could
	if got := restore(t, backup, dir); got.Kept == 0 || got.Copied == 0 {
		t.Errorf("got %+v, want one topic kept and the one without an index copied", got)
	}
	target.start().wantValues("a", "first")
	target.wantValues("b", "first")
}

func TestRestore_KeepsItsSegmentsAfterACrash(t *testing.T) {
	t.Parallel()
	source, backup := newStandalone(t).start(), t.TempDir()
	value, file := strings.Repeat("x", 300<<10), filepath.Join(t.TempDir(), "line")
	check(t, os.WriteFile(file, []byte(value), 0o600))
	source.cli("topics create a --partitions 1")
	source.cli("pub a --file %s", file)
	source.cli("backup %s", backup)
	b, err := backupdir.Open(backup)
	check(t, err)
	defer b.Close()

	// The target gets the files that a crash right after the only segment would leave.
	target, dir := newStandalone(t), t.TempDir()
	_, err = restorer.Run(t.Context(), b, restorer.Options{DataDir: dir, JournalFileBytes: 2 << 20, Progress: func(done, _ int64) {
		if done > 0 {
			if err := os.CopyFS(target.options.DataDir, os.DirFS(dir)); err != nil {
				t.Error(err)
			}
		}
	}})
	check(t, err)
	if got := restore(t, backup, target.options.DataDir); got.Copied != 0 {
		t.Errorf("got %+v, want nothing copied again", got)
	}
	target.start().wantValues("a", value)
}
