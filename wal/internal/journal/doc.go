// Package journal is a shard's write-ahead log: group commit in rounds, file recycling, positions in the replicated log, and replay.
// It knows nothing about segments. The documentation of package wal draws its files.
//
// Package wal exposes Journal, Round and their options by alias, so their exported fields and methods are public API.
package journal
