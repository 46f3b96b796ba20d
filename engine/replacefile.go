package engine

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/dirsync"
)

// replaceFile replaces or creates a small file atomically and durably, by way of path + ".tmp".
func replaceFile(path string, content []byte) error {
	return dirsync.Replacement{Path: path, TempName: filepath.Base(path) + ".tmp", Mode: 0o640}.Write(content)
}

// overwriteSmallFile replaces the JSON in an existing file without allocating disk space. The content must fit into one
// sector, whose write is atomic. The file's size does not change together with its content, so the file is first
// extended with white space.
func overwriteSmallFile(path string, content []byte) error {
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return err
	}
	size := max(len(old), len(content))
	padded := func(b []byte) []byte { return slices.Concat(b, bytes.Repeat([]byte(" "), size-len(b))) }
	if _, err = f.WriteAt(padded(old), 0); err == nil {
		_, err = f.WriteAt(padded(content), 0)
	}
	return errors.Join(err, f.Close())
}
