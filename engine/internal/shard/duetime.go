package shard

import (
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// dueTimeAssigner turns requested due times into the timestamps and delays of one partition's records, so that messages
// for the same time become due in sequence order.
type dueTimeAssigner struct {
	// requestedMs is the last due time that a publish asked for, and assignedMs the due time that its record got.
	requestedMs, assignedMs uint64
}

// timestampAndDelay returns a record's timestamp and delay. lastTimestampMs is the partition's latest timestamp; dueMs
// is 0 for a plain delay.
//
// A record stores a long delay rounded up, so its timestamp is moved back by the excess. If an earlier record prevents
// that, the message is due a little later, and so are those that follow for the same time.
func (d *dueTimeAssigner) timestampAndDelay(nowMs, lastMs uint64, delayMs uint32,
	dueMs uint64) (timestampMs uint64, delay uint32) {
	nowMs = max(nowMs, lastMs)
	if plain := nowMs + uint64(delayMs); dueMs == 0 || max(plain, dueMs)-min(plain, dueMs) > protocol.MaxDueSkewMs {
		return nowMs, delayMs
	}
	if dueMs != d.requestedMs {
		d.requestedMs, d.assignedMs = dueMs, dueMs
	}
	if d.assignedMs <= nowMs {
		return nowMs, 1 // still a delay, so that it does not overtake the messages that are just becoming due
	}
	delay = wal.RoundDelay(uint32(d.assignedMs - nowMs))
	timestampMs = max(lastMs, d.assignedMs-uint64(delay))
	d.assignedMs = timestampMs + uint64(delay)
	return timestampMs, delay
}
