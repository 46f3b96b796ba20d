package shard

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/wal"
)

// minFreeRunFiles is how many run files (see diskSpace.bytesPerRunFile) must fit in the free disk space before the
// journal uses any. The margin is needed because run files are allocated in advance, and the free space is known only
// with a delay.
const minFreeRunFiles = 16

// diskSpace tracks how much of its disk a shard may still use. Messages need free disk space. Ledger and metadata
// records are accepted as long as they fit in the journal, so consumers continue on a full disk.
type diskSpace struct {
	cfg     *Config
	store   *storeLoop
	journal *wal.Journal
	repl    *replication // nil on a standalone broker
	// volume is shared with the other shards on the same device.
	volume *volume
	// bytesPerJournalFile is the size of one journal file, and bytesPerRunFile is the size of one run file. A
	// "run file" receives the records of a busy partition in place of the journal, and later becomes a segment. Those
	// records are thus written only once.
	bytesPerJournalFile, bytesPerRunFile int64
	// sharedJournalUsedBytes is journalUsedBytes as of the shard's last turn, for other goroutines.
	sharedJournalUsedBytes atomic.Int64
}

// freeBytesGivenJournal returns how many more bytes of messages fit on the disk, assuming that the parameter used
// is the number of bytes in this journal. The contents of all journals on the disk count, because they will be copied
// to segments. A negative result means that the disk is nearly full.
func (d *diskSpace) freeBytesGivenJournal(used int64) int64 {
	free := d.store.freeBytes.Load()
	if free < 0 {
		return math.MaxInt64 // unknown
	}
	others := d.volume.journalBytes.Load() - d.sharedJournalUsedBytes.Load()
	return free - used - others - d.cfg.DiskReserveBytes
}

// journalUsedBytes returns the bytes in the journal that may still have to be copied to segments. A run file counts
// with its full size even before its allocation ends, so that the other shards on the disk take it into account.
func (d *diskSpace) journalUsedBytes() int64 {
	used, _ := d.journal.Usage()
	return used + d.journal.RunFileBytes()
}

// freeBytes is freeBytesGivenJournal for the journal's current use. Only the shard's goroutine may call it.
func (d *diskSpace) freeBytes() int64 {
	return d.freeBytesGivenJournal(d.journalUsedBytes())
}

// lastFreeBytes is freeBytes as of the shard's last turn. Any goroutine may call it.
func (d *diskSpace) lastFreeBytes() int64 {
	return d.freeBytesGivenJournal(d.sharedJournalUsedBytes.Load())
}

func (d *diskSpace) nearlyFull() bool { return d.freeBytes() < 0 }

// refusal returns the error for publishes while disk space is short, either on this node or on a majority of the
// nodes. Otherwise it returns nil.
func (d *diskSpace) refusal() *port.Refusal {
	if d.nearlyFull() {
		return d.volume.fullRefusal
	}
	if d.repl != nil {
		return d.repl.quorumDiskFullRefusal.Load()
	}
	return nil
}

// fitsInReserve reports whether a write that will later free space may use the disk's reserve. It returns false while
// writeback lags, so that the write is refused: if it waited in the queue, it would block the writes behind it that are
// allowed on a full disk.
func (d *diskSpace) fitsInReserve(w *port.Write) bool {
	return int64(w.Size()) <= d.store.bytesForReclaiming(d.freeBytes()) &&
		d.store.pendingWritebackBytes.Load() <= d.cfg.MaxWritebackLagBytes
}

// updateLimits shares the journal's size with other goroutines, and keeps the journal and its run files from
// growing into the disk's reserve.
func (d *diskSpace) updateLimits(now time.Duration) {
	used := d.journalUsedBytes()
	if was := d.sharedJournalUsedBytes.Load(); used != was {
		d.volume.journalBytes.Add(used - was)
		d.sharedJournalUsedBytes.Store(used)
	}
	free := d.freeBytesGivenJournal(used)
	if d.repl == nil {
		d.volume.logFullness(d, free)
	}
	d.journal.HoldGrowth(free < d.bytesPerJournalFile)
	// Allow run files (see diskSpace.bytesPerRunFile) if there is ample space and no follower is catching up. They
	// delay writeback, and such a follower needs the segments to extend up to the rounds that are still in memory.
	d.journal.AllowRunFiles(free >= minFreeRunFiles*d.bytesPerRunFile &&
		(d.repl == nil || !d.repl.history.hasPin(now)))
}

// lacksRoomForPeer reports whether a peer's messages of the given size must wait for disk space. They may use half of
// the disk's reserve. That half is for the rounds that the leader sends before it learns that this disk is nearly full.
// This node needs the other half to start, lead and serve reads.
func (d *diskSpace) lacksRoomForPeer(bytes int) bool {
	return d.freeBytes() < int64(bytes)-d.cfg.DiskReserveBytes/2
}

// smallReclaimDivisor limits a write that frees space to this fraction of what is left of the reserve's second half.
const smallReclaimDivisor = 16

// bytesForReclaiming returns the size limit of a write that will later free space, given the free bytes for messages.
// Such writes may use half of the reserve. Beyond that only small ones are allowed, so that a few messages which must
// be copied cannot keep the disk full.
func (l *storeLoop) bytesForReclaiming(forMessages int64) int64 {
	half := l.cfg.DiskReserveBytes / 2
	unused := l.freeBytes.Load() - l.pendingWritebackBytes.Load()
	return max(min(forMessages, port.AssumedFreeBytes)+half, min(unused, half)/smallReclaimDivisor)
}

// FreeSpace implements port.Disks. While a majority's disks are full, this node cannot see how much of the peers'
// reserve is left. Writes that reclaim space may use half of the reserve, so that half is then divided equally among
// the journals.
func (j *journalPort) FreeSpace(journal int) port.DiskSpace {
	s := j.shards[journal]
	room, half := min(s.space.lastFreeBytes(), port.AssumedFreeBytes), s.cfg.DiskReserveBytes/2
	if s.repl != nil && s.repl.quorumDiskFullRefusal.Load() != nil {
		return port.DiskSpace{
			BytesForMessages:   min(room, -1),
			BytesForReclaiming: min(s.storeLoop.bytesForReclaiming(room), half/int64(len(j.shards))),
			PeersFull:          true,
		}
	}
	return port.DiskSpace{BytesForMessages: room, BytesForReclaiming: s.storeLoop.bytesForReclaiming(room)}
}

// IOBudgets implements port.Disks.
func (j *journalPort) IOBudgets(journal int) *throttle.Device {
	return j.shards[journal].cfg.IOBudgets[journal]
}

// JournalBytesInUse returns how many bytes of the journal are in use.
func (s *Shard) JournalBytesInUse() int64 { return s.space.sharedJournalUsedBytes.Load() }

// MinFreeDiskBytes returns how many more bytes of messages fit on the fullest disk. It is negative if that disk is
// nearly full.
func (set Set) MinFreeDiskBytes() int64 {
	room := int64(math.MaxInt64)
	for _, s := range set {
		room = min(room, s.space.lastFreeBytes())
	}
	return room
}
