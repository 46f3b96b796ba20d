package restore

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRestore_KeepsItsSegmentsWhenALaterStepFails(t *testing.T) {
	t.Parallel()
	_, backup := smallBackup(t)
	target := newStandalone(t)
	dir := target.Nodes[0].DataDir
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
