package groups

import (
	"encoding/binary"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// The offsets table has one row per group and one per offset. Integers are big-endian.
//
//	         key                                                                    value
//	group    name_len u16 | name                                                    version u8 | active_ms i64 | protocol type
//	offset   name_len u16 | name | topic u16 | incarnation u64 | partition u16      version u8 | offset i64 | leader_epoch i32 | metadata
//
// An offset's key has the topic's id and incarnation. So the offset stops applying as soon as its topic is deleted,
// even before the row is.
const (
	offsetsRowVersion = 1
	partitionKeyLen   = 2 + 8 + 2
	groupHeaderLen    = 1 + 8
	offsetHeaderLen   = 1 + 8 + 4
)

var be = binary.BigEndian

// partition identifies a partition, even after its topic's id has been reused.
type partition struct {
	incarnation    uint64
	topicID, index uint16
}

func partitionOf(t *port.Topic, index int32) (p partition, exists bool) {
	return partition{t.Incarnation, t.ID, uint16(index)}, index >= 0 && index < api.TotalPartitionCount(t)
}

// topicIndex is the part of port.Registry that offsets need.
type topicIndex interface {
	Topic(id uint16) (*port.Topic, bool)
}

// findTopic returns p's topic, or nil if it was deleted.
func (p partition) findTopic(topics topicIndex) *port.Topic {
	if t, ok := topics.Topic(p.topicID); ok && t.Incarnation == p.incarnation {
		return t
	}
	return nil
}

// committedOffset is what a group committed for a partition.
type committedOffset struct {
	// nextOffset is the offset of the next message that the group will read.
	nextOffset  int64
	leaderEpoch int32
	metadata    string
}

// noOffset is Kafka's response for a partition without a commit.
var noOffset = committedOffset{nextOffset: -1, leaderEpoch: -1}

func appendGroupKey(dst []byte, group string) []byte {
	return append(be.AppendUint16(dst, uint16(len(group))), group...)
}

func groupKey(group string) string { return string(appendGroupKey(nil, group)) }

func offsetKey(group string, p partition) string {
	key := appendGroupKey(make([]byte, 0, 2+len(group)+partitionKeyLen), group)
	return string(be.AppendUint16(be.AppendUint64(be.AppendUint16(key, p.topicID), p.incarnation), p.index))
}

func groupRow(group string, active time.Time, protocolType string) coord.Row {
	return coord.Row{
		Key:   groupKey(group),
		Value: append(be.AppendUint64([]byte{offsetsRowVersion}, uint64(active.UnixMilli())), protocolType...),
	}
}

func offsetRow(group string, p partition, o committedOffset) coord.Row {
	value := append(make([]byte, 0, offsetHeaderLen+len(o.metadata)), offsetsRowVersion)
	value = be.AppendUint32(be.AppendUint64(value, uint64(o.nextOffset)), uint32(o.leaderEpoch))
	return coord.Row{Key: offsetKey(group, p), Value: append(value, o.metadata...)}
}

// decodedRow is a row of either kind.
type decodedRow struct {
	group    string
	isOffset bool

	lastActive   time.Time
	protocolType string

	partition partition
	offset    committedOffset
}

// decodeKey fills in the fields that come from a row's key.
func decodeKey(text string) (d decodedRow, ok bool) {
	key := []byte(text)
	if len(key) < 2 || len(key)-2 < int(be.Uint16(key)) {
		return d, false
	}
	end := 2 + int(be.Uint16(key))
	d.group, key = text[2:end], key[end:]
	d.isOffset = len(key) == partitionKeyLen
	if d.isOffset {
		d.partition = partition{topicID: be.Uint16(key), incarnation: be.Uint64(key[2:]), index: be.Uint16(key[10:])}
	}
	return d, d.isOffset || len(key) == 0
}

func decodeRow(r coord.Row) (decodedRow, error) {
	d, ok := decodeKey(r.Key)
	switch value := r.Value; {
	case !ok || len(value) == 0 || value[0] != offsetsRowVersion:
	case !d.isOffset && len(value) >= groupHeaderLen:
		d.lastActive, d.protocolType = time.UnixMilli(int64(be.Uint64(value[1:]))), string(value[groupHeaderLen:])
		return d, nil
	case d.isOffset && len(value) >= offsetHeaderLen:
		d.offset = committedOffset{int64(be.Uint64(value[1:])), int32(be.Uint32(value[9:])), string(value[offsetHeaderLen:])}
		return d, nil
	}
	return d, malformedRowError(r)
}
