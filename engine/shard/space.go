package shard

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/throttle"
)

// Messages need free disk space. Ledger and metadata records are accepted as long as they fit in the journal, so
// consumers continue on a full disk.

// freeDiskBytesGivenJournal returns how many more bytes of messages fit on the disk, assuming that the parameter used
// is the number of bytes in this journal. The contents of all journals on the disk count, because they will be copied
// to segments. A negative result means that the disk is nearly full.
func (s *Shard) freeDiskBytesGivenJournal(used int64) int64 {
	free := s.storeLoop.freeBytes.Load()
	if free < 0 {
		return math.MaxInt64 // unknown
	}
	others := s.volume.journalBytes.Load() - s.sharedJournalUsedBytes.Load()
	return free - used - others - s.cfg.DiskReserveBytes
}

// minFreeRunFiles is how many run files (see Shard.bytesPerRunFile) must fit in the free disk space before the journal
// uses any. The margin is needed because run files are allocated in advance, and the free space is known only with a
// delay.
const minFreeRunFiles = 16

// journalUsedBytes returns the bytes in the journal that may still have to be copied to segments. A run file counts
// with its full size even before its allocation ends, so that the other shards on the disk take it into account.
func (s *Shard) journalUsedBytes() int64 {
	used, _ := s.journal.Usage()
	return used + s.journal.RunFileBytes()
}

// freeDiskBytes is freeDiskBytesGivenJournal for the journal's current use. Only the shard's goroutine may call it.
func (s *Shard) freeDiskBytes() int64 {
	return s.freeDiskBytesGivenJournal(s.journalUsedBytes())
}

func (s *Shard) diskNearlyFull() bool { return s.freeDiskBytes() < 0 }

// spaceRefusal returns the error for publishes while disk space is short, either on this node or on a majority of the
// nodes. Otherwise it returns nil.
func (s *Shard) spaceRefusal() *port.Refusal {
	if s.diskNearlyFull() {
		return s.volume.fullRefusal
	}
	if s.repl != nil {
		return s.repl.quorumDiskFullRefusal.Load()
	}
	return nil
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

// fitsInReserve reports whether a write that will later free space may use the disk's reserve. It returns false while
// writeback lags, so that the write is refused: if it waited in the queue, it would block the writes behind it that are
// allowed on a full disk.
func (s *Shard) fitsInReserve(w *port.Write) bool {
	return int64(w.Size()) <= s.storeLoop.bytesForReclaiming(s.freeDiskBytes()) &&
		s.storeLoop.pendingWritebackBytes.Load() <= s.cfg.MaxWritebackLagBytes
}

// FreeSpace implements port.Disks. While a majority's disks are full, this node cannot see how much of the peers'
// reserve is left. Writes that reclaim space may use half of the reserve, so that half is then divided equally among
// the journals.
func (j *journalPort) FreeSpace(journal int) port.DiskSpace {
	s := j.shards[journal]
	room, half := min(s.lastFreeDiskBytes(), port.AssumedFreeBytes), s.cfg.DiskReserveBytes/2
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

// updateSpaceLimits shares the journal's size with other goroutines, and keeps the journal and its run files from
// growing into the disk's reserve.
func (s *Shard) updateSpaceLimits(now time.Duration) {
	used := s.journalUsedBytes()
	if was := s.sharedJournalUsedBytes.Load(); used != was {
		s.volume.journalBytes.Add(used - was)
		s.sharedJournalUsedBytes.Store(used)
	}
	free := s.freeDiskBytesGivenJournal(used)
	if s.repl == nil {
		s.volume.logFullness(s, free)
	}
	s.journal.HoldGrowth(free < s.bytesPerJournalFile)
	// Allow run files (see Shard.bytesPerRunFile) if there is ample space, the feature level permits them, and no
	// follower is catching up. They delay writeback, and such a follower needs the segments to extend up to the rounds
	// that are still in memory.
	s.journal.AllowRunFiles(free >= minFreeRunFiles*s.bytesPerRunFile &&
		(s.repl == nil || !s.repl.history.hasPin(now)) &&
		(feature.Level(s.coord.Registry().FeatureLevel()) >= feature.WriteOnce.Level || mutant.Is("runs-below-level")))
}

// lastFreeDiskBytes is freeDiskBytes as of the shard's last turn. Any goroutine may call it.
func (s *Shard) lastFreeDiskBytes() int64 {
	return s.freeDiskBytesGivenJournal(s.sharedJournalUsedBytes.Load())
}

// JournalBytesInUse returns how many bytes of the journal are in use.
func (s *Shard) JournalBytesInUse() int64 { return s.sharedJournalUsedBytes.Load() }

// MinFreeDiskBytes returns how many more bytes of messages fit on the fullest disk. It is negative if that disk is
// nearly full.
func (set Set) MinFreeDiskBytes() int64 {
	room := int64(math.MaxInt64)
	for _, s := range set {
		room = min(room, s.lastFreeDiskBytes())
	}
	return room
}

// exceedsFreeDiskSpace reports whether a peer's messages of the given size must wait for disk space. They may use half
// of the disk's reserve. That half is for the rounds that the leader sends before it learns that this disk is nearly
// full. This node needs the other half to start, lead and serve reads.
func (r *replication) exceedsFreeDiskSpace(bytes int) bool {
	return r.shard.freeDiskBytes() < int64(bytes)-r.shard.cfg.DiskReserveBytes/2
}
