package main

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

// dirLock keeps a second broker off a data directory.
type dirLock struct {
	f    *os.File
	path string
}

// lockDir creates dir if needed and locks it. The error of a locked one names the process that holds it.
func lockDir(dir string) (*dirLock, error) {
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
	return &dirLock{f, path}, nil
}

// holdsNothing reports whether nothing was ever stored in the directory. Devices may be mounted in it.
func (l *dirLock) holdsNothing() bool { return onlyMountPoints(filepath.Dir(l.path)) }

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

// gone returns an error if the lock file is no longer at its path, because the directory was removed or moved. Whatever
// the broker then writes to its open files is lost, and the files that it creates would keep the next broker from
// starting.
func (l *dirLock) gone() error {
	ours, err := l.f.Stat()
	if err != nil {
		return nil //nolint:nilerr // it says nothing about the directory
	}
	if there, err := os.Stat(l.path); err == nil && os.SameFile(ours, there) || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("data_dir: %s was removed or moved away while in use: the broker has exited, and messages published since then are lost; "+
		"restore the directory before you restart it", filepath.Dir(l.path))
}

// watch cancels, with the reason, when the directory is gone: at once if inotify reports it, otherwise within a second.
func (l *dirLock) watch(ctx context.Context, cancel context.CancelCauseFunc) {
	changes := l.changes(ctx)
	for ctx.Err() == nil {
		if err := l.gone(); err != nil {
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
func (l *dirLock) changes(ctx context.Context) <-chan struct{} {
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

// unlock gives the directory free.
func (l *dirLock) unlock() error { return l.f.Close() }
