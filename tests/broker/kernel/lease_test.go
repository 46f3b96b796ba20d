package kernel

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
)

// A mapping refers to the file beneath the overlay, so it does not keep the kernel from granting a lease.
func TestShrink_LeavesAMappedFileOnAnOverlayWhole(t *testing.T) {
	t.Parallel()
	path := filepath.Join(mounts.Overlay(t, t.TempDir()), "segment")
	content := bytes.Repeat([]byte{7}, 2*ring.ShrinkAlignment)
	harness.Check(t, os.WriteFile(path, content, 0o600))
	f, err := os.Open(path)
	harness.Check(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, len(content), unix.PROT_READ, unix.MAP_SHARED)
	harness.Check(t, errors.Join(err, f.Close()))
	defer unix.Munmap(mapped)

	r := newRing(t)
	shrink := &ring.Op{Kind: ring.Shrink, Path: path, Size: ring.ShrinkAlignment, Done: func(*ring.Op) {}}
	r.Submit(shrink)
	awaitOps(t, r)
	if shrink.Err == nil {
		t.Fatal("the mapped file was truncated")
	}
	harness.Check(t, os.Remove(path))
	if !bytes.Equal(mapped, content) {
		t.Error("the mapping has changed")
	}
}
