package engine

import (
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/dirsync"
)

// replaceFile replaces or creates a small file atomically and durably, by way of path + ".tmp".
func replaceFile(path string, content []byte) error {
	return dirsync.Replacement{Path: path, TempName: filepath.Base(path) + ".tmp", Mode: 0o640}.Write(content)
}
