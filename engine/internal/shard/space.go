package shard

import (
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// What room the disk has for messages, and what a node of a cluster does about it. Ledger and metadata are taken as long as the
// journal has room for them: consumers go on.

// noRoomToAck is the answer to an ACK or NACK where the journal's reserve for them is used up, too.
const noRoomToAck = "the broker's disk is full and its journal has no space for acknowledgements: free space in its data directory, then retry"

// noRoom is the answer to publishes that this node's disk has no room for.
var noRoom = port.Refused(protocol.CodeStorageHighWatermark, "the broker's disk is nearly full: free space in its data directory; publishing resumes automatically")

// roomBeside returns how many bytes of messages fit the disk beside this shard's journal with so many in use, and the others', whose
// messages go to segments on the same disk; less than 0: it is nearly full.
func (s *Shard) roomBeside(used int64) int64 {
	free := s.store.free.Load()
	if free < 0 {
		return math.MaxInt64 // unknown
	}
	others := s.journaled.Load() - s.used.Load()
	return free - used - others - s.cfg.SpaceReserve
}

// room is roomBeside the journal as it is; for the shard's goroutine.
func (s *Shard) room() int64 {
	used, _ := s.journal.Usage()
	return s.roomBeside(used)
}

func (s *Shard) spaceLow() bool { return s.room() < 0 }

// lacksRoom returns the answer to publishes where there is no room for them on this node's disk, or on those of a majority; nil:
// there is.
func (s *Shard) spaceRefusal() *port.Refusal {
	if s.spaceLow() {
		return noRoom
	}
	if s.repl != nil {
		return s.repl.noRoom.Load()
	}
	return nil
}

// watchSpace lets others see how much of the journal is in use, and keeps that from growing into what messages leave free.
func (s *Shard) watchSpace() {
	used, _ := s.journal.Usage()
	if was := s.used.Load(); used != was {
		s.journaled.Add(used - was)
		s.used.Store(used)
	}
	s.journal.HoldGrowth(s.roomBeside(used) < s.fileBytes)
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

// shareDisks has the shards whose directories are on one device count what the journals of all of them hold, see shard.roomBeside.
func (set Set) shareDisks() {
	devices := map[uint64]*atomic.Int64{}
	for _, s := range set {
		var st unix.Stat_t
		if !s.cfg.Stepped { // that is on one disk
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

// crammed tells whether so many bytes of messages from another node have to wait until this node's disk has room. Half of what messages
// leave free is for what a leader has sealed before it hears that the disk is nearly full; the rest is what this node needs to start, to
// lead and to serve reading with.
func (r *replication) exceedsSpace(bytes int) bool {
	return r.s.room() < int64(bytes)-r.s.cfg.SpaceReserve/2
}

// lacks tells whether the log would take a round from another node: it does not while it is behind, or has that round.
func (r *replication) lacks(pf *peerFrame) bool {
	epoch, _ := r.log.Ack()
	return (pf.kind == frameAdopt || epoch != 0) && !r.log.Has(pf.append.Point)
}

const (
	// neededAfter is how long a follower without room waits to hear that the others have committed a round.
	quorumWait = 500 * time.Millisecond
	// neededSurely is how long it waits with what they have committed, and with the much that may come behind that: until it isn't for a
	// heartbeat that was lost.
	maxQuorumWait = 5 * time.Second
)

// waits tells whether a round with messages, the first of those that have come, has to wait for room. It does where the others commit
// without this node: this one lags, and what comes behind the round waits, at the leader in the end. Where they don't, what has come
// may depend on this node, as when all disks became full at once, or the third node is gone. Then the journal has room for it; the leader
// refuses publishes by then.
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
		r.logger.Debug("disk nearly full; continuing replication because the quorum needs this node", logevent.FullDiskNeededForQuorum.Attr(),
			"log", r.s.id, "from", i, "to", r.neededTo, "committed", committed)
		return false
	}
	return true
}

// hold tells whether a round from another node, which is gathered, has to wait for room.
func (r *replication) hold(pf *peerFrame) bool {
	if !r.s.spaceLow() || !r.s.journal.GatheredMessages() || !r.waits(pf) {
		return false
	}
	if !r.held {
		r.logger.Warn("disk nearly full; pausing replication until space is freed", logevent.FollowerDiskFull.Attr(), "log", r.s.id, "from", pf.append.Point)
		r.held = true
	}
	r.log.Doubt() // it lacks what the others commit
	return true
}
