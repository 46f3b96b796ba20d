package ring

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/filelease"
)

func failOn(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fileToShrink returns a file without zero bytes. One write creates it, so that it gets large folios.
func fileToShrink(t *testing.T) (path string, content []byte) {
	if os.Getpagesize() != BlockSize {
		t.Skip("files are shrunk only with pages of 4 KiB")
	}
	path, content = filepath.Join(t.TempDir(), "file"), bytes.Repeat([]byte("contents"), 2*MinShrinkAlignment/8)
	failOn(t, os.WriteFile(path, content, fileMode))
	return path, content
}

// needLeases skips the test if its files are on a file system where shrink must refuse them all.
func needLeases(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "probe"))
	failOn(t, err)
	defer f.Close()
	if err := filelease.TakeExclusive(int(f.Fd())); errors.Is(err, errors.ErrUnsupported) {
		t.Skip("files are not shrunk on overlayfs or network file systems; set TMPDIR to a directory on ext4 or XFS")
	}
}

func TestShrink_RefusesAFileThatOthersHave(t *testing.T) {
	needLeases(t)
	for name, share := range map[string]func(t *testing.T, path string) (release func() error){
		"open": func(t *testing.T, path string) func() error {
			f, err := os.Open(path)
			failOn(t, err)
			return f.Close
		},
		"mapped": func(t *testing.T, path string) func() error {
			f, err := os.Open(path)
			failOn(t, err)
			b, err := unix.Mmap(int(f.Fd()), 0, BlockSize, unix.PROT_READ, unix.MAP_SHARED)
			failOn(t, errors.Join(err, f.Close()))
			return func() error { return unix.Munmap(b) }
		},
		"hard link": func(t *testing.T, path string) func() error {
			failOn(t, os.Link(path, path+"2"))
			return func() error { return os.Remove(path + "2") }
		},
		"symbolic link": func(t *testing.T, path string) func() error {
			failOn(t, errors.Join(os.Rename(path, path+"2"), os.Symlink(path+"2", path)))
			return func() error { return os.Rename(path+"2", path) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			path, content := fileToShrink(t)
			release := share(t, path)
			if shrink(path, MinShrinkAlignment) == nil {
				t.Error("the shared file was shrunk")
			}
			if got, err := os.ReadFile(path); !bytes.Equal(got, content) {
				t.Errorf("the shared file has changed: %v", err)
			}
			failOn(t, release())
			failOn(t, shrink(path, MinShrinkAlignment))
			if size, err := freeableBytes(path); size != MinShrinkAlignment {
				t.Errorf("%d bytes remain, want %d: %v", size, MinShrinkAlignment, err)
			}
		})
	}
}

func TestShrink_KeepsThePagesThatSendfileLeftInASocket(t *testing.T) {
	needLeases(t)
	path, content := fileToShrink(t)
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	failOn(t, err)
	receiver := os.NewFile(uintptr(pair[1]), "receiver")
	defer receiver.Close()
	f, err := os.Open(path)
	failOn(t, err)
	const length = 64 << 10
	const from = MinShrinkAlignment - length/2 // the range straddles the new end
	_, err = unix.Sendfile(pair[0], int(f.Fd()), new(int64(from)), length)
	failOn(t, errors.Join(err, f.Close(), unix.Close(pair[0])))

	if err := shrink(path, MinShrinkAlignment+100); !errors.Is(err, unix.EINVAL) {
		t.Errorf("shrinking to the middle of a page returned %v", err)
	}
	failOn(t, shrink(path, MinShrinkAlignment))
	failOn(t, os.Remove(path))
	failOn(t, os.WriteFile(path, make([]byte, len(content)), fileMode)) // may reuse the blocks and pages
	if got, err := io.ReadAll(receiver); !bytes.Equal(got, content[from:from+length]) {
		t.Errorf("the %d bytes received differ from those sent: %v", len(got), err)
	}
}

func TestFreeable_IsZeroUnlessRemovalFreesTheFile(t *testing.T) {
	path, _ := fileToShrink(t)
	failOn(t, errors.Join(os.Link(path, path+"-hard"), os.Symlink(path, path+"-symbolic")))
	for _, p := range []string{path, path + "-symbolic", filepath.Dir(path)} {
		if size, err := freeableBytes(p); size != 0 || err != nil {
			t.Errorf("%s: %d bytes, %v", p, size, err)
		}
	}
}
