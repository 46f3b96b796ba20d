package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// NewestSnapshot returns the newest format version of a metadata or cursor snapshot that the coordinator can read. A
// snapshot's first byte is its version.
func NewestSnapshot(kind wal.SnapshotKind) uint8 {
	if kind == wal.SnapshotMetadata {
		return metadata.NewestSnapshot()
	}
	return ledger.NewestSnapshotVersion
}

// NewestRecord returns the newest format version of a metadata or ledger record that the coordinator can read.
func NewestRecord(kind wal.StreamKind) uint8 {
	if kind == wal.Metadata {
		return metadata.Version
	}
	return ledger.NewestRecordVersion
}
