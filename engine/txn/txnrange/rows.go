// Package txnrange is the engine's part of Kafka transactions. A transaction's batches enter their partitions at once.
// For each of those partitions, a ledger row records the range of sequences in which the batches may lie. While the
// transaction is open, readers stop before that range. A commit deletes the row. After an abort the row stays, and
// hides the batches.
//
// Each journal's rows are indexed and written in that journal's delivery loop. The Service runs the
// kafkatxn.Machine that decides the outcomes. See docs/internals/kafka.md#transactions.
package txnrange

import (
	"encoding/binary"
	"math"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// The ledger tables that transactions use. The first two exist only in journal 0, and other packages encode their rows.
const (
	kafkaOffsetsTable    ledger.TableID = 3
	transactionalIDTable ledger.TableID = 4
	// rangeTable has a row for each range (the first layout below), and a row for each partition that has a
	// Partition.LowestReadable (the second layout). page.go describes a third kind of row.
	//
	//	key    topic u16 | partition u16 | incarnation u64 | producer u64 | epoch u16 | number u64
	//	value  started_ms u64 | aborted u8 | first u64 | last u64
	//
	//	key    topic u16 | partition u16 | incarnation u64
	//	value  floor u64
	rangeTable ledger.TableID = 5
)

// SplitRules returns where the rows of transactional ids and ranges go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		{Table: transactionalIDTable, Kind: ledger.StaysOnShardZero},
		{Table: rangeTable, Kind: ledger.FollowsPartition, TopicAt: 0, PartitionAt: 2},
	}
}

const (
	partitionKeyLen        = 2 + 2 + 8
	lowestReadableValueLen = 8
	rangeKeyLen            = partitionKeyLen + 8 + 2 + 8
	rangeValueLen          = 8 + 1 + 8 + 8
	// These are the offsets of the fields first and last in a range's value, counted back from the value's end.
	firstSeqBytesFromEnd = 16
	lastSeqBytesFromEnd  = 8
)

// unboundedSequence stands for the last sequence of a range whose end is not known. Such a range is still open, or was
// aborted while its partition's end was unknown.
const unboundedSequence wal.Sequence = port.UnknownPartitionEnd

// rangeRow is the range of one transaction in one partition, as stored in rangeTable.
type rangeRow struct {
	partition   kafkatxn.Partition
	txn         kafkatxn.Txn
	startedMs   uint64
	aborted     bool
	first, last wal.Sequence
}

func partitionKey(p kafkatxn.Partition) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint16(be.AppendUint16(make([]byte, 0, rangeKeyLen), p.Topic), p.Partition),
		p.Incarnation)
}

func (r *rangeRow) key() []byte {
	be := binary.BigEndian
	b := be.AppendUint64(partitionKey(r.partition), uint64(r.txn.Producer))
	return be.AppendUint64(be.AppendUint16(b, uint16(r.txn.Epoch)), r.txn.Number)
}

func (r *rangeRow) value() []byte {
	be := binary.BigEndian
	b := append(be.AppendUint64(make([]byte, 0, rangeValueLen), r.startedMs), 0)
	if r.aborted {
		b[len(b)-1] = 1
	}
	return be.AppendUint64(be.AppendUint64(b, uint64(r.first)), uint64(r.last))
}

// decodePartition decodes the partition with which every key of rangeTable begins.
func decodePartition(key []byte) kafkatxn.Partition {
	be := binary.BigEndian
	return kafkatxn.Partition{Topic: be.Uint16(key), Partition: be.Uint16(key[2:]), Incarnation: be.Uint64(key[4:])}
}

func decodeRow(key, value []byte) (r rangeRow, ok bool) {
	if len(key) != rangeKeyLen || len(value) != rangeValueLen {
		return r, false
	}
	be, k := binary.BigEndian, key[partitionKeyLen:]
	id, epoch := be.Uint64(k), be.Uint16(k[8:])
	r = rangeRow{
		partition: decodePartition(key),
		txn:       kafkatxn.Txn{Producer: int64(id), Epoch: int16(epoch), Number: be.Uint64(k[10:])},
		startedMs: be.Uint64(value), aborted: value[8] == 1,
		first: wal.Sequence(be.Uint64(value[9:])), last: wal.Sequence(be.Uint64(value[17:])),
	}
	return r, id <= math.MaxInt64 && epoch <= math.MaxInt16 && value[8] <= 1 && r.first > 0 &&
		(r.aborted || r.last == unboundedSequence)
}

// producerID returns the id that the range's records carry.
func (r *rangeRow) producerID() uint64 { return uint64(r.txn.Producer) | producer.KafkaBit }

func (r *rangeRow) gate() port.Gate {
	return port.Gate{
		Topic: r.partition.Topic, Partition: r.partition.Partition, Incarnation: r.partition.Incarnation,
		Producer: r.producerID(), Epoch: uint16(r.txn.Epoch),
	}
}

func (r *rangeRow) asRange() kafkatxn.Range {
	return kafkatxn.Range{Txn: r.txn, Partition: r.partition, StartedMs: r.startedMs, First: uint64(r.first)}
}

// addAsOpenTo adds r to w as a new open range. When the shard appends w, it sets the range's first sequence to the
// partition's next sequence.
func (r rangeRow) addAsOpenTo(w *port.Write) {
	r.last = unboundedSequence
	w.Changes.Put(rangeTable, r.key(), r.value())
	w.GateChanges = append(w.GateChanges, port.GateChange{
		Gate: r.gate(), Opens: true, SequenceOffset: w.Changes.Len() - firstSeqBytesFromEnd,
	})
}

// addClosing adds the commit or abort of r to w. A commit deletes the row. For an abort, the shard sets the
// range's last sequence to the partition's last sequence when it appends w.
func (r rangeRow) addClosing(w *port.Write, commit bool) {
	stamp := port.GateChange{Gate: r.gate()}
	if commit {
		w.Changes.Delete(rangeTable, r.key())
	} else {
		r.aborted = true
		w.Changes.Put(rangeTable, r.key(), r.value())
		stamp.SequenceOffset = w.Changes.Len() - lastSeqBytesFromEnd
	}
	w.GateChanges = append(w.GateChanges, stamp)
}
