// Package format encodes and decodes what package wal stores outside the journal's own files: records, segments,
// indexes, checkpoints, snapshots and state files. It also defines their names, and the ids and errors that all storage
// packages share. It does no I/O.
package format
