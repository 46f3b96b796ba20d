package shard

import (
	"iter"
	"math"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// volume is the state that the shards on one device share. Only its atomic fields change after Set.Start.
type volume struct {
	// dir names the device to operators. It is the directory of its first shard.
	dir      string
	shardIDs []int
	// fullRefusal is the error for publishes while the device is nearly full.
	fullRefusal *port.Refusal
	// noSpaceForAcksText is the error text for an ACK or NACK once the journal space that is reserved for ledger records
	// is used up too.
	noSpaceForAcksText string

	// journalBytes is the sum of the shards' sharedJournalUsedBytes.
	journalBytes atomic.Int64
	// foundFullBy identifies the shard that has logged the device as full, or is nil. Only that shard logs the
	// recovery, because the others may not have measured the device since.
	foundFullBy atomic.Pointer[diskSpace]
}

func newVolume(dir string, shardID int) *volume {
	return &volume{
		dir: dir, shardIDs: []int{shardID},
		fullRefusal: port.NewRefusal(protocol.CodeStorageHighWatermark,
			"the broker's disk is nearly full: free space in "+dir+"; publishing resumes automatically"),
		noSpaceForAcksText: "the broker's disk is full and its journal has no space for acknowledgements: " +
			"free space in " + dir + ", then retry",
	}
}

// logFullness logs when the device of a standalone broker becomes nearly full, and when it has recovered by half of the
// reserve. free is the space for messages, as d has measured it.
func (v *volume) logFullness(d *diskSpace, free int64) {
	switch {
	case free < 0 && v.foundFullBy.CompareAndSwap(nil, d):
		d.cfg.Log.Warn("a disk is nearly full, and its shards refuse publishes; free space in its directory",
			logevent.NodeDiskFull.Attr(), "dir", v.dir, "shards", v.shardIDs)
	case free >= d.cfg.DiskReserveBytes/2 && v.foundFullBy.Load() == d:
		v.foundFullBy.Store(nil)
		d.cfg.Log.Info("a disk has free space again", logevent.NodeDiskRecovered.Attr(), "dir", v.dir, "bytes", free)
	}
}

// assignVolumes gives the shards on one device the same volume.
func (set Set) assignVolumes() {
	byDevice := map[uint64]*volume{}
	for _, s := range set {
		s.space.volume = newVolume(s.dir, s.id)
		var st unix.Stat_t
		if !s.cfg.Simulated { // a simulation has one disk
			if err := unix.Stat(s.dir, &st); err != nil {
				s.log.Warn("cannot identify the shard's device", logevent.ShardDeviceUnknown.Attr(), "err", err)
				continue
			}
		}
		if shared := byDevice[st.Dev]; shared != nil {
			shared.shardIDs = append(shared.shardIDs, s.id)
			s.space.volume = shared
		}
		byDevice[st.Dev] = s.space.volume
	}
}

// Devices yields the devices in the order of their first shards. Any goroutine may call it.
func (set Set) Devices() iter.Seq[port.DeviceStats] {
	return func(yield func(port.DeviceStats) bool) {
		for _, s := range set {
			if s.space.volume.shardIDs[0] == s.id && !yield(set.DeviceOf(s.id)) {
				return
			}
		}
	}
}

// DeviceOf describes the device of a shard. Each shard measures the free space by itself, and the least result counts.
func (set Set) DeviceOf(shard int) port.DeviceStats {
	v := set[shard].space.volume
	d := port.DeviceStats{Dir: v.dir, Shards: v.shardIDs, FreeBytes: -1, BytesForMessages: math.MaxInt64}
	for _, id := range v.shardIDs {
		if free := set[id].space.lastFreeBytes(); free < d.BytesForMessages {
			d.BytesForMessages, d.FreeBytes = free, set[id].storeLoop.freeBytes.Load()
		}
	}
	return d
}
