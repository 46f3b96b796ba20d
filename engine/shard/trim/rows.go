package trim

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// The tables have at most one row for each partition:
//
//	key      topic u16 | partition u16 | incarnation u64
//	plan     PreviousFirstSeq u64 | TargetFirstSeq u64 | UnconditionalFirstSeq u64 | LogStart u64
//	receipt  ReleasedBefore u64 | PreparedFirstSeq u64 | LostBefore u64
const (
	PlanTable    ledger.TableID = 14
	ReceiptTable ledger.TableID = 15

	keyLen = 2 + 2 + 8
)

// SplitRules returns where the rows of plans and receipts go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		{Table: PlanTable, Kind: ledger.StaysOnShardZero},
		{Table: ReceiptTable, Kind: ledger.FollowsPartition, TopicAt: 0, PartitionAt: 2},
	}
}

var bigEndian = binary.BigEndian

// Key identifies a partition. The incarnation distinguishes topics that have had the same id.
type Key struct {
	Topic, Partition uint16
	Incarnation      uint64
}

// Bytes returns the key of the partition's rows.
func (k Key) Bytes() []byte {
	b := bigEndian.AppendUint16(make([]byte, 0, keyLen), k.Topic)
	return bigEndian.AppendUint64(bigEndian.AppendUint16(b, k.Partition), k.Incarnation)
}

// ParseKey is the reverse of Key.Bytes. A malformed key gives the zero value, which names no topic.
func ParseKey(key string) Key {
	if len(key) != keyLen {
		return Key{}
	}
	b := []byte(key)
	return Key{bigEndian.Uint16(b), bigEndian.Uint16(b[2:]), bigEndian.Uint64(b[4:])}
}

// LoadState reads a partition's state from the tables of plans and receipts. The parameter trim is the partition's
// first sequence according to the metadata.
func LoadState(k Key, trim wal.Sequence, plans, receipts *ledger.Table) State {
	s, key := State{CommittedFirstSeq: trim}, k.Bytes()
	decodeRow(plans, key, &s.PreviousFirstSeq, &s.TargetFirstSeq, &s.UnconditionalFirstSeq, &s.LogStart)
	decodeRow(receipts, key, &s.ReleasedBefore, &s.PreparedFirstSeq, &s.LostBefore)
	return s
}

// Put adds a change to c that stores the plan for partition k.
func (p Plan) Put(c *ledger.Changes, k Key) {
	c.Put(PlanTable, k.Bytes(), encodeRow(p.PreviousFirstSeq, p.TargetFirstSeq, p.UnconditionalFirstSeq, p.LogStart))
}

// Put adds a change to c that stores the receipt for partition k.
func (r Receipt) Put(c *ledger.Changes, k Key) {
	c.Put(ReceiptTable, k.Bytes(), encodeRow(r.ReleasedBefore, r.PreparedFirstSeq, r.LostBefore))
}

func encodeRow(fields ...wal.Sequence) (value []byte) {
	for _, f := range fields {
		value = bigEndian.AppendUint64(value, uint64(f))
	}
	return value
}

// decodeRow reads the row with the given key into fields. It leaves them unchanged if the row is missing or too short.
func decodeRow(t *ledger.Table, key []byte, fields ...*wal.Sequence) {
	if value, _ := t.Get(key); len(value) >= 8*len(fields) {
		for i, f := range fields {
			*f = wal.Sequence(bigEndian.Uint64(value[8*i:]))
		}
	}
}
