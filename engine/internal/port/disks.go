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
	// PeersFull is set if no majority of the nodes has free space. Spare is then an estimate, which does not shrink as
	// the peers' disks fill further.
	PeersFull bool
}

// Disks is an optional interface of a Log that describes the journals' disks. Any goroutine may call its methods.
type Disks interface {
	Space(journal int) Space
	// Budgets returns the I/O budgets of the journal's device.
	Budgets(journal int) *throttle.Device
	// SuspectBefore returns the sequence before which the journal's partition of a hidden topic may be damaged. It
	// returns 0 unless that partition is quarantined and no other node will repair it. Trimming the records before the
	// result ends the quarantine; see wal.Store.Contain.
	SuspectBefore(journal int, topic uint16) wal.Sequence
}

// AmpleSpace is the number of free bytes that is reported for a disk whose free space is unknown.
const AmpleSpace = 1 << 60

// DisksOf returns log as a Disks. If log does not implement that interface, it returns disks that are never damaged or
// full.
func DisksOf(log Log) Disks {
	if d, ok := log.(Disks); ok {
		return d
	}
	return unlimitedDisks{}
}

type unlimitedDisks struct{}

func (unlimitedDisks) Space(int) Space                        { return Space{Room: AmpleSpace, Spare: AmpleSpace} }
func (unlimitedDisks) Budgets(int) *throttle.Device           { return &throttle.Device{} }
func (unlimitedDisks) SuspectBefore(int, uint16) wal.Sequence { return 0 }
