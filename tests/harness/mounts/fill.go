package mounts

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Fill takes up all but freeBytes of a file system that the test has mounted at dir.
func Fill(t testing.TB, dir string, freeBytes int64) {
	t.Helper()
	file, err := os.Create(filepath.Join(dir, "filler"))
	harness.Check(t, err)
	defer file.Close()
	var fs unix.Statfs_t
	harness.Check(t, unix.Fstatfs(int(file.Fd()), &fs))
	harness.Check(t, unix.Fallocate(int(file.Fd()), 0, 0, int64(fs.Bavail)*fs.Bsize-freeBytes))
}
