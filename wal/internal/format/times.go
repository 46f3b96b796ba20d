package format

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// TimeBoundLen is the length in bytes of an encoded TimeBound.
const TimeBoundLen = 16

const (
	// NoTime is the bound of records that have no message, or only negative timestamps.
	NoTime = -1
	// timeBias is added to a stored time, so that 0 can mean unknown.
	timeBias = 2
)

// TimeBound is an upper bound on the timestamps that Kafka consumers get for some records. For a record without a time
// flag those depend on the topic's timestamp type, which can change, so there is a bound for each type. The zero value
// means unknown.
//
//	with CreateTime u64 | with LogAppendTime u64      each is Unix milliseconds + 2
type TimeBound struct{ createTime, appendTime uint64 }

// Known reports whether any record has been added.
func (b TimeBound) Known() bool { return b.createTime != 0 && b.appendTime != 0 }

// LatestMs returns a known bound in Unix milliseconds. appendTime is set if the topic has LogAppendTime.
func (b TimeBound) LatestMs(appendTime bool) int64 {
	if appendTime {
		return int64(b.appendTime - timeBias)
	}
	return int64(b.createTime - timeBias)
}

// Merge raises b to include other.
func (b *TimeBound) Merge(other TimeBound) {
	b.createTime = max(b.createTime, other.createTime)
	b.appendTime = max(b.appendTime, other.appendTime)
}

// Add raises b to include a record. It reads only headers.
func (b *TimeBound) Add(r *Record) {
	createMs, appendMs := latestTimes(r)
	b.Merge(TimeBound{uint64(max(createMs, NoTime)) + timeBias, uint64(max(appendMs, NoTime)) + timeBias})
}

// latestTimes returns a record's latest timestamp in a topic with CreateTime, and in one with LogAppendTime.
func latestTimes(r *Record) (createMs, appendMs int64) {
	storedMs := int64(r.TimestampMs)
	if r.Flags&FlagControl != 0 {
		return NoTime, NoTime
	}
	if r.Flags&FlagBatch == 0 || len(r.Value) < batch.HeaderLen {
		return storedMs, storedMs
	}
	baseMs, maxMs := batch.Times(r.Value)
	switch {
	case r.Flags&FlagCreateTime != 0:
		return maxMs, maxMs
	case r.Flags&FlagAppendTime != 0:
		return storedMs, storedMs
	case baseMs != 0:
		return maxMs, storedMs
	default: // the messages without a producer time have the record's
		return max(maxMs, storedMs), storedMs
	}
}

// Append appends the encoding of b to dst.
func (b TimeBound) Append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, b.createTime), b.appendTime)
}

// DecodeTimeBound decodes the first TimeBoundLen bytes of b.
func DecodeTimeBound(b []byte) TimeBound {
	return TimeBound{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}
