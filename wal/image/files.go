package image

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// poolBytes bounds the buffers that creating a journal needs.
const poolBytes = 64 << 20

// parallelDirs is how many directories are flushed at once.
const parallelDirs = 8

// createFile creates or truncates a file, has fill write it, and flushes it.
func createFile(path string, fill func(*os.File) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func writeFile(path string, parts ...[]byte) error {
	return createFile(path, func(f *os.File) error {
		for _, b := range parts {
			if _, err := f.Write(b); err != nil {
				return err
			}
		}
		return nil
	})
}

// clearDir removes the files in dir, which may be missing or a mount point.
func clearDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if diskio.NotExist(err) {
		return nil
	}
	for _, e := range entries {
		if !e.IsDir() {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// dirSet holds directories whose entries have changed.
type dirSet map[string]struct{}

// add adds dir and its ancestors up to root.
func (s dirSet) add(root, dir string) {
	for root = filepath.Clean(root); ; dir = filepath.Dir(dir) {
		s[dir] = struct{}{}
		if dir == root || dir == filepath.Dir(dir) {
			return
		}
	}
}

func (s dirSet) sync() error {
	var group errgroup.Group
	group.SetLimit(parallelDirs)
	for dir := range s {
		group.Go(func() error { return dirsync.Sync(dir) })
	}
	return group.Wait()
}

type waiter struct{ *ring.Ring }

// WaitOne implements diskio.Waiter.
func (w waiter) WaitOne() error {
	for {
		if n, err := w.Wait(-1); n > 0 || err != nil {
			return err
		}
	}
}

// withDisk runs f with the disk and memory that a journal needs.
func withDisk(f func(diskio.Waiter, *ring.Pool) error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	disk, err := ring.New(ring.Options{Backend: ring.Pread})
	if err != nil {
		return err
	}
	pool := ring.NewPool(poolBytes)
	defer pool.Retire()
	return errors.Join(f(waiter{disk}, pool), disk.Close())
}
