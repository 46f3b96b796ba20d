package engine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// catching is the control loop's side of a log that catches up in bulk. The request changes nothing, so a source that
// does not lead, cannot read its files or is gone leaves the log intact. Only once data arrives does the node persist
// that it discards rounds, and then discard them.
type catching struct {
	out      replica.StartCatchup
	fetch    *fetch // that it serves, or nil on a follower
	transfer peerwire.Transfer
	stage    catchupStage
	// floor is committed, and the log must not end before it.
	floor replica.Point
	// held are frames that have arrived before the log can take them.
	held []heldFrame
	// trial: the disk is nearly full, so nothing is written until the whole transfer has arrived; see tried. trialAt is
	// when the next trial may begin, and size the bytes received. little: the trial has succeeded.
	trial, little bool
	trialAt       time.Duration
	size          int64
	file          *wal.CatchupFile
	// again is when to repeat the request if nothing arrives, or 0.
	again time.Duration
	heard time.Duration
	// note continues a catch-up that could not be persisted for lack of space. It is retried at noteAt.
	note   func()
	noteAt time.Duration
	// reclaimAt is the earliest time to ask the stores for space again.
	reclaimAt time.Duration
	// announceBy is when a repair stops waiting for the leader to confirm that this node is suspect.
	announceBy time.Duration
}

type heldFrame struct {
	frame   peerwire.BulkFrame
	payload peerwire.Payload
}

type catchupStage uint8

const (
	// catchupAsks: nothing is discarded yet.
	catchupAsks catchupStage = iota
	// catchupNotes: data has arrived, and the catch-up is being persisted.
	catchupNotes
	// catchupFills: the uncommitted rounds are discarded.
	catchupFills
)

func (c *catching) drop() {
	for _, h := range c.held {
		if h.payload != nil {
			h.payload.Release()
		}
	}
	c.held = nil
}

const (
	// catchupRetry is how long a follower waits in silence before it asks again.
	catchupRetry = 5 * time.Second
	// fillPatience replaces it once everything has arrived and is being written.
	fillPatience = time.Minute
	// trialEvery is the pause between trials. Each costs the source at most one flow-control window.
	trialEvery = time.Minute
	// announceFor bounds the wait for a leader to learn that a node is suspect.
	announceFor = 3 * time.Second
)

// behind takes a leader's report that it no longer has in memory what this node's log needs next.
func (n *Node) behind(from replica.NodeID, b *peerwire.Behind) {
	leader, epoch := n.machine.Leader()
	log := int(b.Log)
	s := n.shard(log)
	if from != leader || b.Epoch != epoch || s == nil || n.logs.peek(b.Log).catchup != nil {
		return
	}
	s.Behind(b, func() {
		n.do(func() {
			if n.machine.State().Promised != epoch {
				return // the log was resumed
			}
			n.logs.at(log).wanted = b.Committed
			n.machine.Behind(n.now(), log)
		})
	})
}

func (n *Node) raiseFloor(log int, p replica.Point) {
	if n.logs.at(log).floor.Less(p) {
		n.logs.at(log).floor = p
	}
}

// catchingOf returns a log's catch-up, creating it if necessary, and raises its floor.
func (n *Node) catchingOf(log int, floor replica.Point) *catching {
	c := n.logs.at(log).catchup
	if c == nil {
		c = &catching{}
		n.logs.at(log).catchup = c
	}
	if c.floor.Less(floor) {
		c.floor = floor
	}
	return c
}

// startCatchup starts a catch-up, or restarts it from another leader.
func (n *Node) startCatchup(o replica.StartCatchup) {
	if n.deposed {
		n.log.Warn("replica is too far behind; restart this node to resync it", logevent.CatchupNeedsRestart.Attr(),
			"log", o.Log)
		return
	}
	c := n.catchingOf(o.Log, n.logs.at(o.Log).wanted)
	n.logs.at(o.Log).wanted = replica.Point{}
	c.out, c.announceBy = o, n.now()+announceFor
	n.log.Info("replica is too far behind; catching up in bulk", logevent.CatchupStarted.Attr(), "log", o.Log,
		"leader", n.nameOf(o.Leader), "epoch", o.Epoch)
	n.ask(o.Log, c)
}

// callOff cancels a catch-up that has discarded nothing yet, because a new epoch has begun or the engine was reopened.
func (n *Node) callOff(log int) {
	c := n.logs.at(log).catchup
	if c == nil || c.stage != catchupAsks {
		return
	}
	n.machine.CallOff(log)
	if !n.machine.Catching(log) { // no earlier one has discarded anything either
		c.drop()
		n.logs.at(log).catchup = nil
	}
}

// giveUp starts discarding rounds, now that their replacement is arriving.
func (n *Node) giveUp(log int, c *catching) {
	c.stage = catchupNotes
	if c.fetch == nil {
		n.machine.GivesUp(log)
	}
	n.raiseFloor(log, c.floor)
	from := c.out.Leader
	n.noteCatchup(log, c, func() {
		c.stage = catchupFills
		switch {
		case n.shard(log) == nil:
			c.drop() // it is requested again once the engine is open
		case c.out.Leader != from:
			n.ask(log, c)
		default:
			n.fillHeld(log, c)
		}
	})
}

// fillHeld passes the held frames to the shard.
func (n *Node) fillHeld(log int, c *catching) {
	n.beginFill(log, c, nil)
	for _, h := range c.held {
		n.shard(log).Bulk(c.out.Leader, h.frame, h.payload)
	}
	c.held = nil
}

// tried takes a frame of a trial. The source stops after one unacknowledged window, so the end arrives only if little
// is missing. There is room for that, and it may free space: the metadata names the topics that were deleted since, and
// their records are not sent.
func (n *Node) tried(log int, c *catching, f heldFrame) {
	c.held = append(c.held, f)
	if f.payload != nil {
		c.size += int64(len(f.payload.Bytes()))
	}
	if _, last := f.frame.(*peerwire.CatchupDone); !last {
		return
	}
	if n.shards().Room() < 2*c.size-n.opts.Engine.spaceReserve() {
		return // something else has filled the disk
	}
	c.trial, c.little = false, true
	n.log.Info("disk nearly full; continuing catch-up because the backlog is small",
		logevent.FullDiskSmallCatchup.Attr(), "log", log, "bytes", c.size)
	if c.stage == catchupFills {
		n.fillHeld(log, c)
		return
	}
	n.giveUp(log, c)
}

// noteCatchup persists that the log's rounds will be discarded, and then calls then. It waits out a full disk.
func (n *Node) noteCatchup(log int, c *catching, then func()) {
	c.note = nil
	failed := func(err error) {
		err = fmt.Errorf("saving catch-up progress: %w", err)
		transient := []error{unix.ENOSPC, unix.EDQUOT, unix.EMFILE, unix.ENFILE}
		if !slices.ContainsFunc(transient, func(e error) bool { return errors.Is(err, e) }) {
			n.failed(err)
			return
		}
		n.log.Warn("cannot save catch-up progress: out of disk space or file descriptors; retrying",
			logevent.CatchupSaveRetried.Attr(), "log", log, "err", err)
		c.note, c.noteAt = then, n.now()+noteRetry
	}
	if c.file != nil && c.file.Err() != nil {
		_ = c.file.Close(waiter(n.disk)) // its error is known
		c.file = nil
	}
	if c.file == nil {
		var err error
		if c.file, err = wal.OpenCatchupFile(waiter(n.disk), n.pool, n.shardDir(log), log); err != nil {
			failed(err)
			return
		}
	}
	floor := n.logs.at(log).floor
	c.file.Save(wal.CatchupState{
		Leader: uint16(c.out.Leader), Epoch: wal.Epoch(c.out.Epoch), BegunMs: n.wallMs(),
		Target: wal.LogPoint{Epoch: wal.Epoch(floor.Epoch), Index: wal.LogIndex(floor.Index)},
	}, func(err error) {
		if err != nil {
			failed(err)
			return
		}
		n.logs.at(log).unfinished = true
		then()
	})
}

const noteRetry = time.Second

func (n *Node) shardDir(log int) string { return (&Engine{opts: n.opts.Engine}).shardDir(log) }

func (n *Node) wallMs() uint64 { return n.time.clock.Ms() }

// ask requests what the log lacks.
func (n *Node) ask(log int, c *catching) {
	if c.stage == catchupNotes {
		return // what has arrived is taken first
	}
	if l := n.logs.at(log); l.repairing && !l.unfinished && n.machine.Unannounced() && n.now() < c.announceBy {
		// The request may make the leader find damage of its own. If it still counted on this node, it would become
		// suspect too, and nothing could be committed.
		c.transfer, c.again = peerwire.Transfer{}, n.now()+lookEvery
		return
	}
	if c.trial { // the last trial did not complete
		c.transfer = peerwire.Transfer{}
		c.drop()
	}
	c.little, c.size = false, 0
	// A repair frees space as it goes.
	c.trial = n.disks.space.Full && (c.stage == catchupFills || !n.logs.at(log).repairing)
	if c.trial && n.now() < c.trialAt {
		c.trial = false
		c.again = n.now() + catchupRetry
		return
	}
	c.trialAt = n.now() + trialEvery
	n.lastFetch++
	c.drop()
	c.transfer = peerwire.Transfer{Log: uint16(log), ID: n.lastFetch}
	c.heard = n.now()
	c.again = c.heard + catchupRetry
	leader, transfer := c.out.Leader, c.transfer
	// A fragment counts as data. It must neither make an intact log discard rounds nor keep an election alive.
	repair := n.logs.at(log).unfinished && c.fetch == nil && !c.trial
	positions := func(list []peerwire.Position) {
		for {
			k := min(len(list), peerwire.MaxPositions)
			f := &peerwire.Catchup{Transfer: transfer, Repair: repair, More: k < len(list), Positions: list[:k]}
			n.opts.Peers.Bulk(leader, f, nil, nil)
			if list = list[k:]; len(list) == 0 {
				return
			}
		}
	}
	if c.stage == catchupFills && !c.trial {
		n.beginFill(log, c, positions)
		return
	}
	if s := n.shard(log); s != nil {
		s.Positions(positions)
	}
}

// beginFill makes the shard take the transfer; see shard.Shard.BeginCatchup.
func (n *Node) beginFill(log int, c *catching, positions func([]peerwire.Position)) {
	transfer := c.transfer
	if s := n.shard(log); s != nil {
		s.BeginCatchup(c.out.Leader, transfer, n.logs.at(log).floor, c.little, positions, func(err error) {
			n.do(func() { n.filled(log, transfer, err) })
		})
	}
}

// filled ends a transfer.
func (n *Node) filled(log int, transfer peerwire.Transfer, err error) {
	c := n.logs.at(log).catchup
	if c == nil || c.transfer != transfer {
		return
	}
	if err != nil {
		n.interrupted(log, c, err)
		return
	}
	n.logs.at(log).catchup = nil
	n.logs.at(log).repairing = false
	if err := c.file.Close(waiter(n.disk)); err != nil {
		n.log.Warn("closing the catch-up progress file failed", logevent.CatchupCloseFailed.Attr(), "log", log,
			"err", err)
	}
	n.log.Info("caught up in bulk", logevent.CatchupFinished.Attr(), "log", log)
	if !n.reopener.active { // another log may have finished a moment ago; this one is on the disk too
		n.reopen(len(n.engine.Load().shards))
	}
	n.reopener.whenOpen(func() {
		// The log now ends after the floor.
		if err := wal.RemoveCatchupFile(waiter(n.disk), n.shardDir(log), log); err != nil {
			n.log.Warn("removing the progress file of a finished catch-up failed", logevent.CatchupCleanupFailed.Attr(),
				"log", log, "err", err)
		}
		n.logs.at(log).unfinished = false
		if s := n.shard(log); s != nil {
			s.Resume()
			n.engine.Load().coord.CatchupEnded(log)
		}
		n.machine.CaughtUp(n.now(), log) // a fetch that it served continues
	})
}

// interrupted schedules another request.
func (n *Node) interrupted(log int, c *catching, err error) {
	n.log.Warn("bulk catch-up was interrupted; retrying", logevent.CatchupInterrupted.Attr(), "log", log, "err", err)
	c.again = n.now() + time.Second
	c.transfer = peerwire.Transfer{} // its remaining frames are ignored
}

// stepCatchups repeats requests that got no response, advances the source, and returns when to call it again.
func (n *Node) stepCatchups(now time.Duration) (next time.Duration) {
	next = wal.Never
	for log := range len(n.shards()) {
		c := n.logs.at(log).catchup
		if c != nil && c.note != nil {
			if now >= c.noteAt {
				n.noteCatchup(log, c, c.note)
			}
			next = min(next, now+noteRetry)
		}
		if c == nil || c.again == 0 || c.stage == catchupNotes || n.engine.Load() == nil {
			continue
		}
		n.reclaimSetAside(now, c)
		switch {
		case now < c.again:
		case c.stage == catchupAsks && n.logs.at(log).unfinished && c.fetch == nil && !c.trial:
			// The log has nothing left to lose, and its kept segments may have what the source cannot send.
			n.giveUp(log, c)
		default:
			n.ask(log, c)
		}
		next = min(next, c.again)
	}
	return min(next, n.source.step(now))
}

// reclaimSetAside keeps a resync from filling the disk with a second copy of the data that was set aside.
func (n *Node) reclaimSetAside(now time.Duration, c *catching) {
	if now < c.reclaimAt || n.machine.Standing() == replica.Voter || n.shards().Room() > n.opts.Engine.spaceReserve() {
		return
	}
	c.reclaimAt = now + time.Second // the engine may be reopened
	for _, s := range n.shards() {
		s.ReclaimSetAside(n.opts.Engine.DataDir)
	}
}

func (n *Node) bulkCatchup(ev *nodeEvent) {
	switch f := ev.frame.(type) {
	case *peerwire.Catchup:
		// A newly elected node catches up from those that have promised it the epoch.
		legitimate := n.led != 0 || n.machine.State().Candidate == ev.from
		n.source.request(ev.from, f, legitimate, !n.logs.peek(f.Log).unfinished)
	case *peerwire.CatchupAck:
		n.source.acknowledged(ev.from, f)
	case *peerwire.Records, *peerwire.Skip, *peerwire.Snapshot, *peerwire.CatchupDone, *peerwire.CatchupCancel:
		n.fillFrame(ev)
	default:
	}
}

// fillFrame hands a frame of a transfer to the log that catches up.
func (n *Node) fillFrame(ev *nodeEvent) {
	t := ev.frame.Of()
	c := n.logs.peek(t.Log).catchup
	if c == nil || c.transfer != t || c.out.Leader != ev.from || n.shard(int(t.Log)) == nil {
		return
	}
	c.heard = n.now()
	c.again = c.heard + catchupRetry
	if _, last := ev.frame.(*peerwire.CatchupDone); last && !c.trial {
		c.again = c.heard + fillPatience
	}
	cancel, refused := ev.frame.(*peerwire.CatchupCancel)
	switch {
	case c.fetch == nil:
	case refused:
		// Asking again could keep this node elected forever, and prevent an election that does not need this peer.
		n.failFetch(c.fetch, fmt.Errorf("the peer ended the transfer: %s", cancel.Reason))
		if c.stage == catchupAsks {
			return // it was called off
		}
	default:
		n.machine.Fetching(c.heard, c.fetch.out.Epoch) // an election ends if nothing arrives for it
	}
	switch {
	case c.trial && !refused:
		n.tried(int(t.Log), c, heldFrame{ev.frame, ev.payload})
	case c.stage == catchupFills && !c.trial:
		n.shard(int(t.Log)).Bulk(ev.from, ev.frame, ev.payload)
	case refused && (c.stage == catchupAsks || c.trial):
		n.interrupted(int(t.Log), c, fmt.Errorf("the leader ended the transfer: %s", cancel.Reason))
		return
	default:
		c.held = append(c.held, heldFrame{ev.frame, ev.payload})
		if c.stage == catchupAsks {
			n.giveUp(int(t.Log), c)
		}
	}
	ev.payload = nil
}
