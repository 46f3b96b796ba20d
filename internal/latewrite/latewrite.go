// Package latewrite waits for the writes that a dead broker has left in the kernel.
//
// A direct write through io_uring can outlive its process, and with it the lock on the data directory. If the next
// broker recovered meanwhile, it would take the write's place for the free end of the journal, and the write would
// later land on acknowledged rounds. No new write can begin once the lock is free, because io_uring's workers are
// threads of the process. It is therefore enough to wait once for each file, with the lock held and before reading.
//
// The wait needs nothing from the dead broker, which may be of any release.
package latewrite

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// directFiles match, in a shard's directory, every file that any release writes with direct I/O. A buffered write ends
// before its process does.
var directFiles = []string{
	"replica.mmrs*",
	"journal/*/*", // journal files, run files, the mark, the checkpoint table and the catch-up state
	"topics/[0-9]*/*/*.mqs",
}

// IsDirectFile reports whether a broker may write a file of this name with direct I/O. Other files, such as a command's
// redirected output, can stay open for writing indefinitely.
func IsDirectFile(path string) bool {
	name := strings.TrimSuffix(filepath.Base(path), ".tmp")
	switch filepath.Ext(name) {
	case ".mmrs", ".mmj", ".mmr", ".mmck", ".mmcup", ".mqs":
		return true
	}
	return name == "mark"
}

// FS is the file system of a data directory: OS, or a simulated disk.
type FS interface {
	// Glob returns the paths of the files that match a pattern of path.Match, which is relative to dir.
	Glob(dir, pattern string) []string
	// Drain returns once no write to a file is in flight. It changes neither the file's size nor its bytes.
	Drain(path string) error
}

// Wait returns once no earlier process can change the files of a data directory. The caller holds its lock.
func Wait(fsys FS, dataDir string) error {
	if mutant.Is("late-write-not-awaited") {
		return nil
	}
	for _, shard := range []string{"", "shard-*/"} {
		for _, pattern := range directFiles {
			for _, path := range fsys.Glob(dataDir, shard+pattern) {
				if !IsDirectFile(path) {
					continue
				}
				if err := fsys.Drain(path); err != nil {
					return fmt.Errorf("waiting for an earlier broker's writes to %s: %w", path, err)
				}
			}
		}
	}
	return nil
}
