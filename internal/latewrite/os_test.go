package latewrite

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/filelease"
	"github.com/mortarmq/mortarmq/internal/testkit/seccomptest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openForWriting creates a journal file, and returns it open. It skips the test where no lease shows that.
func openForWriting(t *testing.T, dir string, content []byte) *os.File {
	path := filepath.Join(dir, "journal", "0", "journal-000001.mmj")
	check(t, os.MkdirAll(filepath.Dir(path), 0o750))
	check(t, os.WriteFile(path, content, 0o600))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	check(t, err)
	t.Cleanup(func() { _ = f.Close() })
	if !HasWriter(path) {
		t.Skipf("leases show no writer here: %v", filelease.TakeExclusive(int(f.Fd())))
	}
	return f
}

func TestWait_ChangesNoSizeByteOrTime(t *testing.T) {
	for _, content := range [][]byte{nil, []byte("short"), bytes.Repeat([]byte("block"), 4096)} {
		dir := t.TempDir()
		f := openForWriting(t, dir, content) // so that the wait has to call fallocate
		written := time.Unix(1e9, 1)
		check(t, os.Chtimes(f.Name(), written, written))
		check(t, Wait(OS{}, dir))
		got, err := os.ReadFile(f.Name())
		check(t, err)
		info, err := f.Stat()
		check(t, err)
		if !bytes.Equal(got, content) || !info.ModTime().Equal(written) {
			t.Errorf("a file of %d bytes now has %d, from %v", len(content), len(got), info.ModTime())
		}
	}
}

func TestWait_PassesWhatIsNoDataFile(t *testing.T) {
	dir := t.TempDir()
	journal := filepath.Join(dir, "journal", "0")
	check(t, os.MkdirAll(filepath.Join(journal, "quarantine"), 0o750))
	check(t, unix.Mkfifo(filepath.Join(journal, "pipe"), 0o600))
	check(t, os.Symlink("missing", filepath.Join(journal, "link")))
	check(t, Wait(OS{}, dir))
	check(t, Wait(OS{}, filepath.Join(dir, "missing")))
}

func TestWait_WithoutFallocateWaitsUntilTheWriterHasGone(t *testing.T) {
	if !seccomptest.Forbid(t, unix.EOPNOTSUPP, unix.SYS_FALLOCATE) {
		return
	}
	dir := t.TempDir()
	f := openForWriting(t, dir, []byte("round"))
	reported := ""
	check(t, Wait(OS{Slow: func(path string, _ time.Duration) {
		reported = path
		_ = f.Close()
	}}, dir))
	if reported != f.Name() {
		t.Errorf("the wait ended after reporting %q, want %q", reported, f.Name())
	}
}

// Neither a lease nor fallocate is available on some network file systems, or for another user's read-only copy.
func TestWait_EndsWhereTheKernelCannotTell(t *testing.T) {
	if !seccomptest.Forbid(t, unix.EACCES, unix.SYS_FALLOCATE, unix.SYS_FSTATFS) {
		return
	}
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, "replica.mmrs"))
	check(t, err)
	defer f.Close()
	check(t, Wait(OS{}, dir))
}
