package shard

import (
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// dueTimeAssigner turns requested due times into the timestamps and delays of one partition's records, so that messages
// for the same time become due in sequence order.
type dueTimeAssigner struct {
	// lastRequestedDueMs is the last due time that a publish asked for, and lastAssignedDueMs the due time that its
	// record got.
	lastRequestedDueMs, lastAssignedDueMs uint64
}

// assignTimestampAndDelay returns a record's timestamp and delay. lastMs is the partition's latest timestamp. dueMs is
// the requested due time, or 0 if the publish gave only a delay.
//
// The record format rounds a long delay up, so the timestamp is moved back by the excess to keep the due time exact.
// The timestamp cannot precede lastMs. If lastMs keeps the timestamp from moving back far enough, the message is due a
// little later, and so are later messages that request the same due time.
func (d *dueTimeAssigner) assignTimestampAndDelay(nowMs, lastMs uint64, delayMs uint32,
	dueMs uint64) (timestampMs uint64, delay uint32) {
	nowMs = max(nowMs, lastMs)
	if plain := nowMs + uint64(delayMs); dueMs == 0 || max(plain, dueMs)-min(plain, dueMs) > protocol.MaxDueSkewMs {
		return nowMs, delayMs
	}
	if dueMs != d.lastRequestedDueMs {
		d.lastRequestedDueMs, d.lastAssignedDueMs = dueMs, dueMs
	}
	if d.lastAssignedDueMs <= nowMs {
		return nowMs, 1 // keep a delay, so that the message does not overtake those that are just becoming due
	}
	delay = wal.RoundDelay(uint32(d.lastAssignedDueMs - nowMs))
	timestampMs = max(lastMs, d.lastAssignedDueMs-uint64(delay))
	d.lastAssignedDueMs = timestampMs + uint64(delay)
	return timestampMs, delay
}
