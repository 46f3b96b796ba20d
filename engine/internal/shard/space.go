package shard

import (
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/protocol"
)

// Messages need free disk space. Ledger and metadata records are accepted as long as the journal has room for them, so
// consumers continue on a full disk.

// noRoomToAck refuses an ACK or NACK once the journal's reserve for them is used up too.
const noRoomToAck = "the broker's disk is full and its journal has no space for acknowledgements: " +
	"free space in its data directory, then retry"

var noRoom = port.Refused(protocol.CodeStorageHighWatermark,
	"the broker's disk is nearly full: free space in its data directory; publishing resumes automatically")

// roomBeside returns how many bytes of messages fit the disk if this journal uses so many. The contents of all journals
// on the disk count, because they will go to segments. A negative result means that the disk is nearly full.
func (s *Shard) roomBeside(used int64) int64 {
	free := s.store.free.Load()
	if free < 0 {
		return math.MaxInt64 // unknown
	}
	others := s.journaled.Load() - s.used.Load()
	return free - used - others - s.cfg.SpaceReserve
}

// runFileRoom is how many run files the disk must have room for. They are allocated ahead, and the free space is known
// only with a delay.
const runFileRoom = 16

// journalUse returns the bytes in the journal that may still have to be copied to segments. Run files count in full, and
// from before they are allocated, so that the shards of a disk see each other's.
func (s *Shard) journalUse() int64 {
	used, _ := s.journal.Usage()
	return used + s.journal.RunFileBytes()
}

// room is roomBeside for the journal's current use. It belongs to the shard's goroutine.
func (s *Shard) room() int64 {
	return s.roomBeside(s.journalUse())
}

func (s *Shard) spaceLow() bool { return s.room() < 0 }

// spaceRefusal returns the refusal for publishes if this node's disk, or a majority's, is nearly full, or nil.
func (s *Shard) spaceRefusal() *port.Refusal {
	if s.spaceLow() {
		return noRoom
	}
	if s.repl != nil {
		return s.repl.noRoom.Load()
	}
	return nil
}

// reserveTakes reports whether a write that frees space leaves half of the reserve. It is refused rather than queued
// while writeback lags, because essential writes would wait behind it.
func (s *Shard) reserveTakes(w *port.Write) bool {
	size := int64(w.Changes.Len())
	for i := range w.Messages {
		size += int64(len(w.Messages[i].Record.Value))
	}
	return s.room() >= size-s.cfg.SpaceReserve/2 && s.store.pending.Load() <= s.cfg.MaxPending
}

// Space implements port.Disks. The journals divide the usable half of the reserve when they cannot see what is left.
func (j *journals) Space(journal int) port.Space {
	s := j.set[journal]
	room, half := min(s.lastRoom(), port.AmpleSpace), s.cfg.SpaceReserve/2
	if s.repl != nil && s.repl.noRoom.Load() != nil {
		return port.Space{Room: min(room, -1), Spare: min(room+half, half/int64(len(j.set))), PeersFull: true}
	}
	return port.Space{Room: room, Spare: room + half}
}

// Budgets implements port.Disks.
func (j *journals) Budgets(journal int) *throttle.Device { return j.set[journal].cfg.Budgets[journal] }

// watchSpace publishes the journal's use, and keeps the journal from growing into the reserve.
func (s *Shard) watchSpace(now time.Duration) {
	used := s.journalUse()
	if was := s.used.Load(); used != was {
		s.journaled.Add(used - was)
		s.used.Store(used)
	}
	room := s.roomBeside(used)
	s.journal.HoldGrowth(room < s.fileBytes)
	// A follower that catches up needs the segments to reach the rounds in memory, so writeback must not wait then.
	s.journal.AllowRunFiles(room >= runFileRoom*s.runFileBytes && (s.repl == nil || now >= s.repl.pinUntil) &&
		(feature.Level(s.coord.Registry().FeatureLevel()) >= feature.WriteOnce.Level || mutant.Is("runs-below-level")))
}

// lastRoom is room as of the shard's last turn. Any goroutine may call it.
func (s *Shard) lastRoom() int64 { return s.roomBeside(s.used.Load()) }

// JournalUsed returns how many bytes of the journal are in use.
func (s *Shard) JournalUsed() int64 { return s.used.Load() }

// Room returns how many bytes of messages fit the fullest disk. It is negative if that disk is nearly full.
func (set Set) Room() int64 {
	room := int64(math.MaxInt64)
	for _, s := range set {
		room = min(room, s.lastRoom())
	}
	return room
}

// shareDisks makes the shards on one device share their journaled counter.
func (set Set) shareDisks() {
	devices := map[uint64]*atomic.Int64{}
	for _, s := range set {
		var st unix.Stat_t
		if !s.cfg.Stepped { // a simulation has one disk
			if err := unix.Stat(s.dir, &st); err != nil {
				s.log.Warn("cannot identify the shard's device", logevent.ShardDeviceUnknown.Attr(), "err", err)
				continue
			}
		}
		if devices[st.Dev] == nil {
			devices[st.Dev] = s.journaled
		}
		s.journaled = devices[st.Dev]
	}
}

// exceedsSpace reports whether so many bytes of a peer's messages must wait for disk space. Half of the reserve is for
// what a leader seals before it learns that the disk is nearly full. This node needs the other half to start, lead and
// serve reads.
func (r *replication) exceedsSpace(bytes int) bool {
	return r.s.room() < int64(bytes)-r.s.cfg.SpaceReserve/2
}

// lacks reports whether the log would accept a peer's round. It does not if it is behind or already has the round.
func (r *replication) lacks(pf *peerFrame) bool {
	epoch, _ := r.log.Ack()
	return (pf.kind == frameAdopt || epoch != 0) && !r.log.Has(pf.append.Point)
}

const (
	// quorumWait is how long a follower without disk space waits to hear that the others have committed a round.
	quorumWait = 500 * time.Millisecond
	// maxQuorumWait applies to a round that they have committed, which much may follow. It is long enough to rule out a
	// lost heartbeat.
	maxQuorumWait = 5 * time.Second
)

// waits reports whether the first incoming round, which has messages, must wait for disk space. It must while the
// others commit without this node, which then lags. If they do not, the received rounds may depend on this node, as
// when all disks filled up at once or the third node is gone. The journal has room for those, and by then the leader
// refuses publishes.
func (r *replication) waits(pf *peerFrame) bool {
	i, now, committed := pf.append.Point.Index, r.s.cfg.Now(), r.log.LeaderCommitted()
	switch {
	case !r.lacks(pf) || !r.exceedsSpace(len(pf.bytes())):
		return false
	case pf.kind == frameAdopt:
		return true // another node can lead
	case i <= r.neededTo:
		return false
	case !r.held || committed != r.heldFor || committed >= r.offered:
		r.heldAt, r.heldFor = now, committed
	case now-r.heldAt >= quorumWait && i > committed, now-r.heldAt >= maxQuorumWait:
		r.neededTo = max(i, r.offered)
		r.logger.Debug("disk nearly full; continuing replication because the quorum needs this node",
			logevent.FullDiskNeededForQuorum.Attr(),
			"log", r.s.id, "from", i, "to", r.neededTo, "committed", committed)
		return false
	}
	return true
}

// hold reports whether the gathered round of a peer must wait for disk space.
func (r *replication) hold(pf *peerFrame) bool {
	if !r.s.spaceLow() || !r.s.journal.GatheredMessages() || !r.waits(pf) {
		return false
	}
	if !r.held {
		r.logger.Warn("disk nearly full; pausing replication until space is freed", logevent.FollowerDiskFull.Attr(),
			"log", r.s.id, "from", pf.append.Point)
		r.held = true
	}
	r.log.Doubt() // it lacks what the others commit
	return true
}
