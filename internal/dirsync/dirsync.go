// Package dirsync makes changes to a directory durable.
package dirsync

import (
	"errors"
	"os"
	"runtime"
)

// Sync flushes a directory, so that a power cut cannot undo the creation, renaming or removal of its entries. It does
// nothing on Windows, which cannot flush a directory.
func Sync(path string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
