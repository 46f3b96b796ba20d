package port

import (
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/wal"
)

// These are the names of the hidden topics: internal topics that store the compacted and the delayed messages of other
// topics. Each hidden topic has one partition for each journal.
const (
	CompactedTopic = "$compacted"
	TimerTopic     = "$timers"
)

// DiskSpace says how many more bytes a journal may write to its disk.
type DiskSpace struct {
	// BytesForMessages is the free space for messages. It is negative while publishes are refused.
	BytesForMessages int64
	// BytesForReclaiming is the free space for writes that later free more than they use; see Write.ReclaimsSpace.
	BytesForReclaiming int64
	// PeersFull is set if no majority of the nodes has free space. BytesForReclaiming is then an estimate, which does
	// not shrink as the peers' disks fill further.
	PeersFull bool
}

// DeviceStats describes the space of one device that holds shards.
type DeviceStats struct {
	// Dir names the device. It is the directory of its first shard.
	Dir string
	// Shards lists the shards on the device in ascending order. It is read-only.
	Shards []int
	// FreeBytes is the free space of its file system, or -1 if that is unknown.
	FreeBytes int64
	// BytesForMessages is the free space for messages. It is negative while publishes are refused.
	BytesForMessages int64
}

// Full reports whether the device's shards refuse publishes.
func (d DeviceStats) Full() bool { return d.BytesForMessages < 0 }

// Disks is an optional interface of a Log that describes the journals' disks. Any goroutine may call its methods.
type Disks interface {
	FreeSpace(journal int) DiskSpace
	// IOBudgets returns the I/O budgets of the journal's device.
	IOBudgets(journal int) *throttle.Device
	// DamagedBeforeSequence returns the sequence before which the journal's partition of a hidden topic may be damaged.
	// The result is nonzero only if that partition is quarantined and no other node will repair it. Trimming the
	// records before the returned sequence ends the quarantine; see wal.Store.Contain.
	DamagedBeforeSequence(journal int, topic uint16) wal.Sequence
}

// AssumedFreeBytes is the number of free bytes that is reported for a disk whose free space is unknown.
const AssumedFreeBytes = 1 << 60

// DisksOf returns log as a Disks. If log does not implement that interface, it returns disks that are never damaged or
// full.
func DisksOf(log Log) Disks {
	if d, ok := log.(Disks); ok {
		return d
	}
	return unlimitedDisks{}
}

type unlimitedDisks struct{}

func (unlimitedDisks) FreeSpace(int) DiskSpace {
	return DiskSpace{BytesForMessages: AssumedFreeBytes, BytesForReclaiming: AssumedFreeBytes}
}
func (unlimitedDisks) IOBudgets(int) *throttle.Device                 { return &throttle.Device{} }
func (unlimitedDisks) DamagedBeforeSequence(int, uint16) wal.Sequence { return 0 }

// CopyKeeper is an optional interface of a Store that keeps segments until the parcels that replace them have reached
// their own files; see wal.Store.KeepUntilFlushed.
type CopyKeeper interface {
	KeepUntilFlushed(topic, partition uint16, from, to wal.Sequence)
}
