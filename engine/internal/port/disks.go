package port

import (
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/wal"
)

// The hidden topics whose records hold the messages of other topics. Each has one partition for each journal.
const (
	CompactedTopic = "$compacted"
	TimerTopic     = "$timers"
)

// Space is how many bytes a journal may write.
type Space struct {
	// Room is the free space for messages. It is negative while publishes are refused.
	Room int64
	// Spare is the free space for writes that set Write.Reclaims.
	Spare int64
	// PeersFull says that no majority of the nodes has free space. Spare does not shrink with their free space.
	PeersFull bool
}

// Disks is an optional interface of a Log. Any goroutine may call it.
type Disks interface {
	Space(journal int) Space
	// Budgets returns the I/O budgets of the journal's device.
	Budgets(journal int) *throttle.Device
	// SuspectBefore returns 0 unless the journal's partition of a hidden topic is quarantined and no other node will
	// repair it. Trimming the records before the result then ends the quarantine; see wal.Store.Contain.
	SuspectBefore(journal int, topic uint16) wal.Sequence
}

// AmpleSpace is the Space of a disk whose free space is unknown.
const AmpleSpace = 1 << 60

// DisksOf returns the Disks of a Log. If it has none, they are intact and never full.
func DisksOf(log Log) Disks {
	if d, ok := log.(Disks); ok {
		return d
	}
	return idealDisks{}
}

type idealDisks struct{}

func (idealDisks) Space(int) Space                        { return Space{Room: AmpleSpace, Spare: AmpleSpace} }
func (idealDisks) Budgets(int) *throttle.Device           { return &throttle.Device{} }
func (idealDisks) SuspectBefore(int, uint16) wal.Sequence { return 0 }
