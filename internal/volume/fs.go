package volume

import (
	"errors"
	"os"
	"syscall"

	"github.com/mortarmq/mortarmq/internal/dirsync"
)

// FS is the file system of a data directory. Changes to a directory are durable after SyncDir.
type FS interface {
	// List returns the sorted names in a directory.
	List(dir string) ([]string, error)
	// Same reports whether two paths lead to the same directory.
	Same(a, b string) bool
	// Older reports whether the file a is known to have last changed before b did. A rename counts as a change.
	Older(a, b string) bool
	// Mkdir creates a directory unless it exists.
	Mkdir(dir string) error
	// Create creates a file that holds Note, or is empty if the disk is full.
	Create(path string) error
	Rename(from, to string) error
	Remove(path string) error
	SyncDir(dir string) error
}

// OS is the FS of tools that work without a broker.
type OS struct{}

func (OS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

func (OS) Same(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func (OS) Mkdir(dir string) error       { return os.MkdirAll(dir, 0o750) }
func (OS) Rename(from, to string) error { return os.Rename(from, to) }
func (OS) Remove(path string) error     { return os.Remove(path) }

func (OS) Create(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o640)
	if err != nil {
		return err
	}
	_, err = f.WriteString(Note)
	if err = errors.Join(err, f.Sync(), f.Close()); errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

func (OS) SyncDir(dir string) error { return dirsync.Sync(dir) }
