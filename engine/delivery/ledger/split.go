package ledger

import (
	"encoding/binary"
	"iter"
)

// SplitKind says where the rows of a table go when a restore divides a shard into several.
type SplitKind uint8

const (
	// FollowsPartition means that each row goes to the shard of the partition that its key names.
	FollowsPartition SplitKind = iota + 1
	// StaysOnShardZero means that only shard 0 has rows, and keeps them.
	StaysOnShardZero
	// RewrittenByOwner means that SplitRule.Rewrite makes each new shard's rows.
	RewrittenByOwner
)

// SplitRule is a table's rule for a split. The feature that owns a table declares it.
type SplitRule struct {
	Table TableID
	Kind  SplitKind
	// TopicAt and PartitionAt are the offsets of two big-endian uint16 in a key, for FollowsPartition.
	TopicAt, PartitionAt int
	// Rewrite returns the rows of one new shard, given the table of the shard that it comes from.
	Rewrite func(parent *Table, shard int, shardOf func(topic, partition uint16) int) (map[string][]byte, error)
}

// PartitionOf returns the partition that a key names. ok is false if the key is too short.
func (r SplitRule) PartitionOf(key string) (topic, partition uint16, ok bool) {
	if len(key) < max(r.TopicAt, r.PartitionAt)+2 {
		return 0, 0, false
	}
	field := func(at int) uint16 { return binary.BigEndian.Uint16([]byte(key[at : at+2])) }
	return field(r.TopicAt), field(r.PartitionAt), true
}

// SplitRules returns the rules of the tables whose keys this package defines.
func SplitRules() []SplitRule {
	return []SplitRule{
		{Table: ErrorTable, Kind: FollowsPartition, TopicAt: 2, PartitionAt: 4},
		{Table: DedupTable, Kind: FollowsPartition, TopicAt: 0, PartitionAt: topicPrefixBytes},
		{Table: CancelTable, Kind: FollowsPartition, TopicAt: 0, PartitionAt: topicPrefixBytes},
		{Table: LeaseTable, Kind: FollowsPartition, TopicAt: 2, PartitionAt: 4},
	}
}

// Rows yields the rows of any table in their stored order. The caller borrows the values until the table changes.
func (b *Book) Rows(id TableID) iter.Seq2[string, []byte] {
	packed := b.Packed(id)
	if packed == nil {
		return b.Table(id).All()
	}
	return func(yield func(string, []byte) bool) {
		for i := range packed.Len() {
			if key, value := packed.At(i); !yield(string(key[:]), value) {
				return
			}
		}
	}
}

// SnapshotBuilder assembles a snapshot from the cursors and rows of books on which Restore has not been called.
type SnapshotBuilder struct{ book *Book }

// NewSnapshotBuilder returns a builder without cursors or rows.
func NewSnapshotBuilder() SnapshotBuilder { return SnapshotBuilder{NewBook(nil, nil)} }

// AddCursor adds a cursor, which it borrows until Snapshot. The cursor stays in its own book too.
func (s SnapshotBuilder) AddCursor(c *Cursor) {
	s.book.cursorList = append(s.book.cursorList, c)
	s.book.cursorListUnsorted = true
}

// AddRow copies a row to the end of a table. A row of a packed table must have that table's sizes.
func (s SnapshotBuilder) AddRow(id TableID, key string, value []byte) {
	if packed := s.book.Packed(id); packed != nil {
		packed.put(PackedKey([]byte(key)), value)
	} else {
		s.book.Table(id).put([]byte(key), value)
	}
}

// Snapshot returns the snapshot, in the lowest version that can hold it.
func (s SnapshotBuilder) Snapshot() []byte { return s.book.AppendSnapshot(nil, 0, 0) }
