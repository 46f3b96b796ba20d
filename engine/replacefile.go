package engine

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/dirsync"
)

// replaceFile replaces or creates a small file atomically and durably, by way of path + ".tmp".
func replaceFile(path string, content []byte) error {
	tmp := path + ".tmp"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	if _, err = f.Write(content); err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		return err
	}
	return dirsync.Sync(filepath.Dir(path))
}
