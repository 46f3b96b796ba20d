// Package compact keeps only the newest message of each key in a partition.
//
// Segments are never rewritten. A survivor is a message that no later one with its key has superseded. In a pass, the
// leader copies the survivors, with their sequences, into parcels, and then trims the partition. A parcel is one record
// of the hidden topic Topic, in the journal of its source, and one row of a ledger table; both are committed together.
// Replication, recovery, repair and backup treat them like any other record and row. Reads before the partition's start
// go to its parcels.
//
// Everything here belongs to the delivery loop of one journal, and exists only on the leader.
package compact

import (
	"encoding/binary"
	"math/bits"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// Topic is the system topic that holds parcels. It has one partition for each journal, and clients cannot see it.
const Topic = port.CompactedTopic

// table has a row for each parcel:
//
//	key    topic u16 | partition u16 | first u64
//	value  incarnation u64 | last u64 | messages u32 | bytes u32 | weight u32
//	       | newest_ms u64 | tombstones_ms u64 | offset u64 | times | sequence in Topic u64
//
// times is a wal.TimeBound. Rows that were written below feature level 6 lack it.
const (
	parcelTable   ledger.TableID = 7
	keyLen                       = 2 + 2 + 8
	valueLen                     = 8 + 8 + 3*4 + 4*8
	timedValueLen                = valueLen + wal.TimeBoundLen
)

var be = binary.BigEndian

// owner identifies a partition. The incarnation distinguishes topics that have had the same id.
type owner struct {
	topic, partition uint16
	incarnation      uint64
}

// parcel describes the survivors of a range of a partition. first and last are survivors.
type parcel struct {
	owner
	first, last     wal.Sequence
	messages, bytes int
	// weight bounds what the records can grow to when batches lose messages; see unpackedSize. It is 0 if they are
	// lost.
	weight   int
	newestMs uint64
	// tombstonesSinceMs is since when its tombstones have been the only messages of their keys, or 0 if it has none.
	tombstonesSinceMs uint64
	// recordSeq is its record in Topic, and offset how many bytes of parcels were written there before it.
	recordSeq wal.Sequence
	offset    uint64
	// times bounds the timestamps of its messages. Unless storesTimes is set, it is known only in memory, if at all.
	times       wal.TimeBound
	storesTimes bool

	// The other fields are not in the row.
	filter *filter
	// verifiedFor identifies the quarantine, by its Config.SuspectBefore, for which the parcel was last verified.
	// damaged is set if its last read found corruption, and dropped once it is out of use.
	verifiedFor      wal.Sequence
	damaged, dropped bool
}

// isLost reports whether the parcel's record was lost with a journal. Another record may have its sequence by now.
func (pc *parcel) isLost() bool { return pc.weight == 0 }

// countBetween estimates how many of the parcel's messages lie from one sequence up to another.
func (pc *parcel) countBetween(from, to wal.Sequence) uint64 {
	if from, to = max(from, pc.first), min(to, pc.last+1); from >= to {
		return 0
	}
	high, low := bits.Mul64(uint64(pc.messages), uint64(to-from)) // a parcel may span the gaps of an import
	n, _ := bits.Div64(high, low, uint64(pc.last+1-pc.first))
	return max(n, 1)
}

func (pc *parcel) rowKey() []byte {
	b := be.AppendUint16(make([]byte, 0, keyLen), pc.topic)
	return be.AppendUint64(be.AppendUint16(b, pc.partition), uint64(pc.first))
}

func (pc *parcel) rowValue() []byte {
	b := be.AppendUint64(be.AppendUint64(make([]byte, 0, timedValueLen), pc.incarnation), uint64(pc.last))
	for _, n := range [...]int{pc.messages, pc.bytes, pc.weight} {
		b = be.AppendUint32(b, uint32(n))
	}
	for _, n := range [...]uint64{pc.newestMs, pc.tombstonesSinceMs, pc.offset} {
		b = be.AppendUint64(b, n)
	}
	if pc.storesTimes {
		b = pc.times.Append(b)
	}
	return be.AppendUint64(b, uint64(pc.recordSeq))
}

func decodeParcel(k, v []byte) (pc *parcel, ok bool) {
	if len(k) != keyLen || (len(v) != valueLen && len(v) != timedValueLen) {
		return nil, false
	}
	pc = &parcel{
		owner: owner{be.Uint16(k), be.Uint16(k[2:]), be.Uint64(v)},
		first: wal.Sequence(be.Uint64(k[4:])), last: wal.Sequence(be.Uint64(v[8:])),
		messages: int(be.Uint32(v[16:])), bytes: int(be.Uint32(v[20:])), weight: int(be.Uint32(v[24:])),
		newestMs: be.Uint64(v[28:]), tombstonesSinceMs: be.Uint64(v[36:]),
		offset: be.Uint64(v[44:]), recordSeq: wal.Sequence(be.Uint64(v[len(v)-8:])),
	}
	if len(v) == timedValueLen {
		pc.times, pc.storesTimes = wal.DecodeTimeBound(v[52:]), true
	}
	return pc, 0 < pc.first && pc.first <= pc.last && pc.recordSeq > 0
}

// draft is a parcel that has not been written.
type draft struct {
	parcel
	records []byte
}

// join appends the records of a later draft.
func (d *draft) join(later *draft) {
	if d.messages == 0 {
		d.first = later.first
	}
	d.last, d.newestMs = later.last, later.newestMs
	d.tombstonesSinceMs = max(d.tombstonesSinceMs, later.tombstonesSinceMs)
	d.messages, d.bytes, d.weight = d.messages+later.messages, d.bytes+later.bytes, d.weight+later.weight
	d.records = append(d.records, later.records...)
}
