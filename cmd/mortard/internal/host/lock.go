// Package host holds what the broker asks of its host: the lock on the data directory, notifications to the service
// manager, and a limit on the wake-up latency of idle processors.
package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/volume"
)

// lockName is the file in the data directory that a running broker holds a lock on. It stays when the broker ends; only
// the lock counts, which the kernel drops with the process.
const lockName = "LOCK"

// DirLock keeps a second broker off a data directory.
type DirLock struct {
	f    *os.File
	path string
}

// LockDir creates dir if needed and locks it. The error of a locked one names the process that holds it.
func LockDir(dir string) (*DirLock, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, fmt.Errorf("data_dir: %w", err)
	}
	path := filepath.Join(dir, lockName)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o640)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("data_dir: %w: the broker's user (uid %d) needs write access to the directory and its contents", err, os.Geteuid())
	}
	if err != nil {
		return nil, fmt.Errorf("data_dir: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		text, _ := io.ReadAll(io.LimitReader(f, 32))
		_ = f.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("data_dir: locking %s: %w", path, err)
		}
		holder := "another process"
		if pid := strings.TrimSpace(string(text)); pid != "" {
			holder = "process " + pid
		}
		return nil, fmt.Errorf("data_dir: %s is in use by %s: stop that broker, or use another directory", dir, holder)
	}
	err = errors.Join(f.Truncate(0), writePID(f))
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		err = nil // a full disk: the lock counts, the pid is for the error above
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("data_dir: writing %s: %w", path, err)
	}
	return &DirLock{f, path}, nil
}

// IsEmpty reports whether nothing was ever stored in the directory. Devices may be mounted in it.
func (l *DirLock) IsEmpty() bool { return onlyMountPoints(filepath.Dir(l.path)) }

func onlyMountPoints(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		name := e.Name()
		if _, isShard := volume.ParseDir(name); isShard || name == "journal" {
			return !onlyMountPoints(filepath.Join(dir, name))
		}
		return name != lockName && name != "lost+found" && name != "layout.json.tmp"
	})
}

func writePID(f *os.File) error {
	_, err := f.WriteAt(fmt.Appendf(nil, "%d\n", os.Getpid()), 0)
	return err
}

// CheckPresent returns an error if the lock file is no longer at its path, because the directory was removed or moved. Whatever
// the broker then writes to its open files is lost, and the files that it creates would keep the next broker from
// starting.
func (l *DirLock) CheckPresent() error {
	ours, err := l.f.Stat()
	if err != nil {
		return nil //nolint:nilerr // it says nothing about the directory
	}
	if there, err := os.Stat(l.path); (err == nil && os.SameFile(ours, there)) || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
		return nil
	}
	return fmt.Errorf("data_dir: %s was removed or moved away while in use: the broker has exited, and messages published since then are lost; "+
		"restore the directory before you restart it", filepath.Dir(l.path))
}

// Watch cancels, with the reason, when the directory is gone: at once if inotify reports it, otherwise within a second.
func (l *DirLock) Watch(ctx context.Context, cancel context.CancelCauseFunc) {
	changes := l.changes(ctx)
	for ctx.Err() == nil {
		if err := l.CheckPresent(); err != nil {
			cancel(err)
			return
		}
		select {
		case <-changes:
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// changes returns a channel that is signalled when an entry leaves the directory, until ctx ends. It returns nil if
// inotify is not available.
func (l *DirLock) changes(ctx context.Context) <-chan struct{} {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil
	}
	events := os.NewFile(uintptr(fd), "inotify")
	if _, err := unix.InotifyAddWatch(fd, filepath.Dir(l.path), unix.IN_DELETE|unix.IN_MOVED_FROM|unix.IN_MOVE_SELF); err != nil {
		_ = events.Close()
		return nil
	}
	context.AfterFunc(ctx, func() { _ = events.Close() })
	changes := make(chan struct{}, 1)
	go func() {
		for b := make([]byte, 4096); ; {
			if _, err := events.Read(b); err != nil {
				return
			}
			select {
			case changes <- struct{}{}:
			default:
			}
		}
	}()
	return changes
}

// Unlock releases the directory.
func (l *DirLock) Unlock() error { return l.f.Close() }
