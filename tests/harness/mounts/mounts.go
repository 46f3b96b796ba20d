// Package mounts mounts file systems until the end of a test. It skips the test under -short, and where mounting is not
// permitted.
package mounts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// Tmpfs mounts an empty file system of so many MiB at dir.
func Tmpfs(t testing.TB, dir string, mib int) {
	t.Helper()
	if err := mount(t, "tmpfs", dir, fmt.Sprintf("size=%dm", mib)); err != nil {
		t.Skipf("cannot mount a small file system: %v", err)
	}
}

// Overlay mounts an overlay and returns its root. The layers are dir/lower and dir/upper, which need not exist yet.
func Overlay(t testing.TB, dir string) string {
	t.Helper()
	lower, upper, root := filepath.Join(dir, "lower"), filepath.Join(dir, "upper"), t.TempDir()
	work, err := os.MkdirTemp(dir, "work")
	if err := errors.Join(err, os.MkdirAll(lower, 0o750), os.MkdirAll(upper, 0o750)); err != nil {
		t.Fatal(err)
	}
	if err := mount(t, "overlay", root, "index=off,lowerdir="+lower+",upperdir="+upper+",workdir="+work); err != nil {
		t.Skipf("an overlay needs root, and layers that are not on another overlay: %v", err)
	}
	return root
}

func mount(t testing.TB, fileSystem, dir, options string) error {
	t.Helper()
	testsize.Invasive(t)
	if err := unix.Mount(fileSystem, dir, fileSystem, 0, options); err != nil {
		return err
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Errorf("unmounting %s: %v", dir, err)
		}
	})
	return nil
}
