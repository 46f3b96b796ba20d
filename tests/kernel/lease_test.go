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
)

// A mapping refers to the file beneath the overlay, so it does not keep the kernel from granting a lease.
func TestShrink_LeavesAMappedFileOnAnOverlayWhole(t *testing.T) {
	t.Parallel()
	path := filepath.Join(mountOverlay(t, t.TempDir()), "segment")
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

// mountOverlay mounts an overlay whose layers are in dir, and returns its root. It skips the test if it cannot.
func mountOverlay(t *testing.T, dir string) string {
	lower, upper, root := filepath.Join(dir, "lower"), filepath.Join(dir, "upper"), t.TempDir()
	work, err := os.MkdirTemp(dir, "work")
	harness.Check(t, errors.Join(err, os.MkdirAll(lower, 0o750), os.MkdirAll(upper, 0o750)))
	options := "index=off,lowerdir=" + lower + ",upperdir=" + upper + ",workdir=" + work
	if err := unix.Mount("overlay", root, "overlay", 0, options); err != nil {
		t.Skipf("an overlay needs root, and layers that are not on another overlay: %v", err)
	}
	t.Cleanup(func() { harness.Check(t, unix.Unmount(root, unix.MNT_DETACH)) })
	return root
}
