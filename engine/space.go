package engine

import (
	"cmp"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// What room the disk has for messages, and what a node of a cluster does about it. Ledger and metadata are taken as long as the
// journal has room for them: consumers go on.

// spaceReserve is what messages leave free beside the journal's bytes in use: what is acknowledged must fit its segment later.
const spaceReserve = 64 << 20

// noRoomToAck is the answer to an ACK or NACK where the journal's reserve for them is used up, too.
const noRoomToAck = "the broker's disk is full and its journal has no space for acknowledgements: free space in its data directory, then retry"

// noRoom is the answer to publishes that this node's disk has no room for.
var noRoom = &refusal{protocol.CodeStorageHighWatermark, "the broker's disk is nearly full: free space in its data directory; publishing resumes automatically"}

func (o *Options) spaceReserve() int64 { return cmp.Or(o.SpaceReserve, spaceReserve) }

// roomBeside returns how many bytes of messages fit the disk beside this shard's journal with so many in use, and the others', whose
// messages go to segments on the same disk; less than 0: it is nearly full.
func (s *shard) roomBeside(used int64) int64 {
	free := s.store.free.Load()
	if free < 0 {
		return math.MaxInt64 // unknown
	}
	others := s.journaled.Load() - s.used.Load()
	return free - used - others - s.eng.opts.spaceReserve()
}

// room is roomBeside the journal as it is; for the shard's goroutine.
func (s *shard) room() int64 {
	used, _ := s.journal.Usage()
	return s.roomBeside(used)
}

func (s *shard) spaceLow() bool { return s.room() < 0 }

// lacksRoom returns the answer to publishes where there is no room for them on this node's disk, or on those of a majority; nil:
// there is.
func (s *shard) lacksRoom() *refusal {
	if s.spaceLow() {
		return noRoom
	}
	if s.repl != nil {
		return s.repl.noRoom.Load()
	}
	return nil
}

// watchSpace lets others see how much of the journal is in use, and keeps that from growing into what messages leave free.
func (s *shard) watchSpace() {
	used, _ := s.journal.Usage()
	if was := s.used.Load(); used != was {
		s.journaled.Add(used - was)
		s.used.Store(used)
	}
	s.journal.HoldGrowth(s.roomBeside(used) < s.eng.opts.JournalFileBytes)
}

// room returns how many bytes of messages fit the fullest disk of this node. Any goroutine.
func (e *Engine) room() int64 {
	room := int64(math.MaxInt64)
	for _, s := range e.shards {
		room = min(room, s.roomBeside(s.used.Load()))
	}
	return room
}

// crammed tells whether so many bytes of messages from another node have to wait until this node's disk has room. Half of what messages
// leave free is for what a leader has sealed before it hears that the disk is nearly full; the rest is what this node needs to start, to
// lead and to serve reading with.
func (r *replication) crammed(bytes int) bool {
	return r.s.room() < int64(bytes)-r.s.eng.opts.spaceReserve()/2
}

// lacks tells whether the log would take a round from another node: it does not while it is behind, or has that round.
func (r *replication) lacks(ev *replicaEvent) bool {
	epoch, _ := r.log.Ack()
	return (ev.kind == evAdopt || epoch != 0) && !r.log.Has(ev.append.Point)
}

const (
	// neededAfter is how long a follower without room waits to hear that the others have committed a round.
	neededAfter = 500 * time.Millisecond
	// neededSurely is how long it waits with what they have committed, and with the much that may come behind that: until it isn't for a
	// heartbeat that was lost.
	neededSurely = 5 * time.Second
)

// waits tells whether a round with messages, the first of those that have come, has to wait for room. It does where the others commit
// without this node: this one lags, and what comes behind the round waits, at the leader in the end. Where they don't, what has come
// may depend on this node, as when all disks became full at once, or the third node is gone. Then the journal has room for it; the leader
// refuses publishes by then.
func (r *replication) waits(ev *replicaEvent) bool {
	i, now, committed := ev.append.Point.Index, r.s.eng.now(), r.log.LeaderCommitted()
	switch {
	case !r.lacks(ev) || !r.crammed(len(evPayload(ev))):
		return false
	case ev.kind == evAdopt:
		return true // another node can lead
	case i <= r.neededTo:
		return false
	case !r.held || committed != r.heldFor || committed >= r.offered:
		r.heldAt, r.heldFor = now, committed
	case now-r.heldAt >= neededAfter && i > committed, now-r.heldAt >= neededSurely:
		r.neededTo = max(i, r.offered)
		r.logger.Debug("disk nearly full; continuing replication because the quorum needs this node", logevent.FullDiskNeededForQuorum.Attr(),
			"log", r.s.id, "from", i, "to", r.neededTo, "committed", committed)
		return false
	}
	return true
}

// hold tells whether a round from another node, which is gathered, has to wait for room.
func (r *replication) hold(ev *replicaEvent) bool {
	if !r.s.spaceLow() || !r.s.journal.GatheredMessages() || !r.waits(ev) {
		return false
	}
	if !r.held {
		r.logger.Warn("disk nearly full; pausing replication until space is freed", logevent.FollowerDiskFull.Attr(), "log", r.s.id, "from", ev.append.Point)
		r.held = true
	}
	r.log.Doubt() // it lacks what the others commit
	return true
}
