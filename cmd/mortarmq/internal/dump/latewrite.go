//go:build linux

package dump

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/latewrite"
)

const (
	// lockName is the file that mortard locks while it runs.
	lockName = "LOCK"
	// lateWritePollInterval is how often dump looks whether a write has landed.
	lateWritePollInterval = 250 * time.Millisecond
)

// awaitLateWrites waits until the writes that a killed broker has left in the kernel have reached the files at or below
// root, which could otherwise look damaged. Unlike a broker it only watches, because dump never writes. It does not
// wait while a broker runs.
func awaitLateWrites(ctx context.Context, root string, stderr io.Writer) error {
	lock := findLock(root)
	if lock == "" {
		return nil
	}
	for _, path := range filesRead(root) {
		if !latewrite.IsDirectFile(path) {
			continue
		}
		for polls := 0; latewrite.HasWriter(path); polls++ {
			if !isUnlocked(lock) {
				return nil
			}
			if polls == 1 {
				fmt.Fprintf(stderr, "waiting for %s: a killed broker's write is still in flight, "+
					"or another program has the file open for writing\n", path)
			}
			select {
			case <-ctx.Done():
				return invocation.ErrInterrupted
			case <-time.After(lateWritePollInterval):
			}
		}
	}
	return nil
}

// filesRead returns the files that a dump of root reads. A journal file refers to the run files beside it.
func filesRead(root string) (paths []string) {
	if info, err := os.Stat(root); err == nil && info.Mode().IsRegular() {
		return append(latewrite.OS{}.Glob(filepath.Dir(root), "*.mmr"), root)
	}
	// The dump itself reports what cannot be listed.
	_ = filepath.WalkDir(root+"/.", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// findLock returns the lock file of the data directory that contains path, or "".
func findLock(path string) string {
	dir, err := filepath.Abs(path)
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		lock := filepath.Join(dir, lockName)
		if info, err := os.Stat(lock); err == nil && info.Mode().IsRegular() {
			return lock
		}
	}
	return ""
}

// isUnlocked reports whether no broker holds the lock. It takes the lock for an instant, in which a broker's start
// would fail, so it is called only for a file that has a writer.
func isUnlocked(lock string) bool {
	f, err := os.Open(lock)
	if err != nil {
		return false
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == nil
}
