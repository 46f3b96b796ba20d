package timerstore

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// ParcelTable has a row for each parcel:
//
//	key    topic u16 | partition u16 | first u64
//	value  span | incarnation u64 | by_size u8 | sequence in port.TimerTopic u64
const (
	ParcelTable    ledger.TableID = 6
	ParcelKeyLen                  = 2 + 2 + 8
	parcelValueLen                = ledger.SpanBytes + 8 + 1 + 8
)

// SplitRules returns where the rows of ParcelTable go when a restore divides a shard.
func SplitRules() []ledger.SplitRule {
	return []ledger.SplitRule{
		{Table: ParcelTable, Kind: ledger.FollowsPartition, TopicAt: 0, PartitionAt: 2},
	}
}

// Parcel describes the delayed records of a range of a partition that were copied to port.TimerTopic.
type Parcel struct {
	topic, partition uint16
	incarnation      uint64
	Span             ledger.Span
	// removedBySizeLimit is set if the topic's size limit removed the range. The messages then expire as soon as they
	// are due, instead of after the topic's retention time.
	removedBySizeLimit bool
	recordSeq          wal.Sequence
}

func (pc *Parcel) key() []byte {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, ParcelKeyLen), pc.topic)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, pc.partition), uint64(pc.Span.First))
}

func (pc *Parcel) value() []byte {
	b := append(binary.BigEndian.AppendUint64(pc.Span.Append(make([]byte, 0, parcelValueLen)), pc.incarnation), 0)
	if pc.removedBySizeLimit {
		b[len(b)-1] = 1
	}
	return binary.BigEndian.AppendUint64(b, uint64(pc.recordSeq))
}

func decodeParcel(key string, value []byte) (pc Parcel, ok bool) {
	if len(key) != ParcelKeyLen || len(value) != parcelValueLen || !pc.Span.Decode(value) {
		return pc, false
	}
	be, k, v := binary.BigEndian, []byte(key), value[ledger.SpanBytes:]
	pc.topic, pc.partition = be.Uint16(k), be.Uint16(k[2:])
	pc.incarnation, pc.removedBySizeLimit, pc.recordSeq = be.Uint64(v), v[8] == 1, wal.Sequence(be.Uint64(v[9:]))
	return pc, be.Uint64(k[4:]) == uint64(pc.Span.First) && v[8] <= 1 && pc.Span.Count > 0 && pc.recordSeq > 0
}

func dueMs(rec *wal.Record) uint64 { return rec.TimestampMs + uint64(rec.DelayMs) }
