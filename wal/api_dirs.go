package wal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// StreamDir returns the directory of a stream's files. dir is the directory of its journal's shard.
func StreamDir(dir string, journal int, id StreamID) string {
	return format.StreamDir(dir, journal, id)
}
