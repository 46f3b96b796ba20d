// Package compact keeps only the newest message of each key in a partition.
//
// Segments are never rewritten. A survivor is a message whose key has no later message. In a compaction pass, the
// leader copies the survivors, with their sequences, into parcels, and then trims the partition's segments. A parcel
// consists of one record in the hidden topic ParcelTopic and one row in a ledger table. Both are committed together, in
// the journal of the compacted partition. Replication, recovery, repair and backup treat them like any other record and
// row. Reads before the partition's first segment go to its parcels.
//
// Everything here belongs to the delivery loop of one journal, and exists only on the leader.
package compact

import (
	"encoding/binary"
	"math/bits"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// parcelTable has a row for each parcel:
//
//	key    topic u16 | partition u16 | first u64
//	value  incarnation u64 | last u64 | messages u32 | bytes u32 | weight u32
//	       | newest_ms u64 | tombstones_ms u64 | offset u64 | times | sequence in ParcelTopic u64
//
// weight is parcel.unpackedBytes. times is a wal.TimeBound, which rows that were written below feature level 6 lack.
const (
	parcelTable              ledger.TableID = 7
	rowKeyLen                               = 2 + 2 + 8
	rowValueLen                             = 8 + 8 + 3*4 + 4*8
	rowValueLenWithTimeBound                = rowValueLen + wal.TimeBoundLen
)

// SplitRules returns where the rows of parcelTable go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		{Table: parcelTable, Kind: ledger.FollowsPartition, TopicAt: 0, PartitionAt: 2},
	}
}

var bigEndian = binary.BigEndian

// partitionKey identifies a partition. The incarnation distinguishes topics that have had the same id.
type partitionKey struct {
	topic, partition uint16
	incarnation      uint64
}

// parcel describes one stored block of a partition's survivors. first and last are the sequences of its first and last
// message.
type parcel struct {
	partitionKey
	first, last               wal.Sequence
	messageCount, storedBytes int
	// unpackedBytes is the size that the parcel would have if each of its messages were stored singly and uncompressed;
	// see unpackedSize. The value 0 marks a lost parcel.
	unpackedBytes     int
	newestTimestampMs uint64
	// tombstonesSinceMs is the Unix time from which the age of the parcel's tombstones is counted. That is roughly when
	// compaction removed the older messages of their keys. It is 0 if the parcel has no tombstones.
	tombstonesSinceMs uint64
	// recordSeq is the sequence of the parcel's record in ParcelTopic. byteOffset is the total size of the parcels that
	// were written to that partition of ParcelTopic before this one.
	recordSeq  wal.Sequence
	byteOffset uint64
	// timeBound bounds the timestamps of the parcel's messages. rowHasTimeBound is set if the parcel's ledger row
	// stores it. Otherwise timeBound is unknown, or known only in memory.
	timeBound       wal.TimeBound
	rowHasTimeBound bool

	// The remaining fields exist only in memory, and are not stored in the ledger row.
	filter *keyFilter
	// verifiedForQuarantineEnd is the value that Config.QuarantinedBefore returned when the parcel was last verified,
	// so that each quarantine verifies it only once.
	verifiedForQuarantineEnd wal.Sequence
	// damaged is set if the last read of the parcel found corruption. dropped is set once the parcel is no longer in
	// use.
	damaged, dropped bool
}

// isLost reports whether the parcel's record was lost with a journal. In that case recordSeq may have been reused for
// another record.
func (pc *parcel) isLost() bool { return pc.unpackedBytes == 0 }

// estimateMessagesBetween estimates how many of the parcel's messages have a sequence in [from, to).
func (pc *parcel) estimateMessagesBetween(from, to wal.Sequence) uint64 {
	if from, to = max(from, pc.first), min(to, pc.last+1); from >= to {
		return 0
	}
	// The product needs 128 bits, because a parcel of an imported topic can span a huge range of unused sequences.
	high, low := bits.Mul64(uint64(pc.messageCount), uint64(to-from))
	n, _ := bits.Div64(high, low, uint64(pc.last+1-pc.first))
	return max(n, 1)
}

func (pc *parcel) rowKey() []byte {
	b := bigEndian.AppendUint16(make([]byte, 0, rowKeyLen), pc.topic)
	return bigEndian.AppendUint64(bigEndian.AppendUint16(b, pc.partition), uint64(pc.first))
}

func (pc *parcel) rowValue() []byte {
	b := bigEndian.AppendUint64(bigEndian.AppendUint64(make([]byte, 0, rowValueLenWithTimeBound), pc.incarnation),
		uint64(pc.last))
	for _, n := range [...]int{pc.messageCount, pc.storedBytes, pc.unpackedBytes} {
		b = bigEndian.AppendUint32(b, uint32(n))
	}
	for _, n := range [...]uint64{pc.newestTimestampMs, pc.tombstonesSinceMs, pc.byteOffset} {
		b = bigEndian.AppendUint64(b, n)
	}
	if pc.rowHasTimeBound {
		b = pc.timeBound.Append(b)
	}
	return bigEndian.AppendUint64(b, uint64(pc.recordSeq))
}

func decodeParcel(k, v []byte) (pc *parcel, ok bool) {
	if len(k) != rowKeyLen || (len(v) != rowValueLen && len(v) != rowValueLenWithTimeBound) {
		return nil, false
	}
	pc = &parcel{
		partitionKey: partitionKey{bigEndian.Uint16(k), bigEndian.Uint16(k[2:]), bigEndian.Uint64(v)},
		first:        wal.Sequence(bigEndian.Uint64(k[4:])), last: wal.Sequence(bigEndian.Uint64(v[8:])),
		messageCount: int(bigEndian.Uint32(v[16:])), storedBytes: int(bigEndian.Uint32(v[20:])),
		unpackedBytes: int(bigEndian.Uint32(v[24:])), newestTimestampMs: bigEndian.Uint64(v[28:]),
		tombstonesSinceMs: bigEndian.Uint64(v[36:]),
		byteOffset:        bigEndian.Uint64(v[44:]), recordSeq: wal.Sequence(bigEndian.Uint64(v[len(v)-8:])),
	}
	if len(v) == rowValueLenWithTimeBound {
		pc.timeBound, pc.rowHasTimeBound = wal.DecodeTimeBound(v[52:]), true
	}
	return pc, 0 < pc.first && pc.first <= pc.last && pc.recordSeq > 0
}

// parcelDraft is a parcel that has not been written yet, together with its encoded records.
type parcelDraft struct {
	parcel
	records []byte
}

// appendDraft appends the records of a later draft.
func (d *parcelDraft) appendDraft(later *parcelDraft) {
	if d.messageCount == 0 {
		d.first = later.first
	}
	d.last, d.newestTimestampMs = later.last, later.newestTimestampMs
	d.tombstonesSinceMs = max(d.tombstonesSinceMs, later.tombstonesSinceMs)
	d.messageCount, d.storedBytes, d.unpackedBytes =
		d.messageCount+later.messageCount, d.storedBytes+later.storedBytes, d.unpackedBytes+later.unpackedBytes
	d.records = append(d.records, later.records...)
}
