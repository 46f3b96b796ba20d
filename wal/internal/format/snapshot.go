package format

import (
	"fmt"
	"strconv"
	"strings"
)

// SnapshotKind identifies the state that a snapshot holds.
type SnapshotKind uint8

const (
	// SnapshotMetadata is the result of applying the metadata log. Its position is the last Sequence (mutation id) that
	// it includes.
	SnapshotMetadata SnapshotKind = iota + 1
	// SnapshotCursors is the result of applying the ledger. Its position is the last Sequence that it includes.
	SnapshotCursors
	// SnapshotDedup holds the producers' deduplication state. Its position is the last RoundNumber that it includes.
	SnapshotDedup

	SnapshotKinds = int(SnapshotDedup) + 1
)

// String returns the kind's name as used in error messages.
func (k SnapshotKind) String() string {
	switch k {
	case SnapshotMetadata:
		return "metadata snapshot"
	case SnapshotCursors:
		return "cursor checkpoint"
	case SnapshotDedup:
		return "dedup snapshot"
	default:
		return fmt.Sprintf("snapshot kind %d", uint8(k))
	}
}

const (
	CursorFile     = "cursor.mqc"
	DedupFile      = "dedup.mmdd"
	SnapshotPrefix = "mmms-"
	SnapshotSuffix = ".bin"
)

// SnapshotID tells metadata snapshots apart.
type SnapshotID struct {
	Position uint64
	Epoch    Epoch
}

// Less reports whether a is older than b.
func (a SnapshotID) Less(b SnapshotID) bool {
	return a.Position < b.Position || (a.Position == b.Position && a.Epoch < b.Epoch)
}

// MetadataSnapshotName returns the file name of a metadata snapshot.
func MetadataSnapshotName(id SnapshotID) string {
	return fmt.Sprintf("%s%020d-%010d%s", SnapshotPrefix, id.Position, uint32(id.Epoch), SnapshotSuffix)
}

// ParseMetadataSnapshotName is the reverse of MetadataSnapshotName.
func ParseMetadataSnapshotName(name string) (id SnapshotID, ok bool) {
	middle, ok := strings.CutPrefix(name, SnapshotPrefix)
	if !ok {
		return id, false
	}
	if middle, ok = strings.CutSuffix(middle, SnapshotSuffix); !ok {
		return id, false
	}
	offset, epoch, ok := strings.Cut(middle, "-")
	if !ok {
		return id, false
	}
	var err error
	id.Position, err = strconv.ParseUint(offset, 10, 64)
	if err != nil {
		return id, false
	}
	e, err := strconv.ParseUint(epoch, 10, 32)
	id.Epoch = Epoch(e)
	return id, err == nil && MetadataSnapshotName(id) == name
}
