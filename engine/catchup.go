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

// Catching up in bulk, as the control loop sees it: on a follower a catching, which asks for what its log lacks and has the
// shard take it (fill); on the leader a supply (supply.go).

// catching is a log of this node that catches up. It begins with asking, which changes nothing: a source that doesn't lead, or
// can't read its files, or is gone leaves the log as it is. Only when something has come is it noted that the log gives up rounds,
// and then they are.
type catching struct {
	out      replica.StartCatchup
	fetch    *fetch // that it is for; nil: it is for following
	transfer peerwire.Transfer
	stage    catchupStage
	// floor is committed, and the log won't end before it.
	floor replica.Point
	// held are the frames of the transfer that have come before the log takes them.
	held []heldFrame
	// trial: this node's disk is nearly full, and nothing is taken before all of it has come, see tried. trialAt is when that may be
	// tried the next time, size the bytes that have come; little: it is taken although the disk is nearly full.
	trial, little bool
	trialAt       time.Duration
	size          int64
	file          *wal.CatchupFile
	// again is when the request is repeated, because nothing was heard; 0: it is not outstanding.
	again time.Duration
	heard time.Duration
	// note is what follows when the catch-up is on record, where there was no space for that: tried again at noteAt.
	note   func()
	noteAt time.Duration
}

// heldFrame is a frame of a transfer that has arrived before the log can take it.
type heldFrame struct {
	frame   peerwire.BulkFrame
	payload peerwire.Payload
}

type catchupStage uint8

const (
	// catchupAsks: nothing is given up.
	catchupAsks catchupStage = iota
	// catchupNotes: something has come, and that rounds are given up is being put on record.
	catchupNotes
	// catchupFills: they are given up.
	catchupFills
)

// drop lets go of what has come and won't be taken.
func (c *catching) drop() {
	for _, h := range c.held {
		if h.payload != nil {
			h.payload.Release()
		}
	}
	c.held = nil
}

const (
	// catchupRetry is after how much silence a follower asks again.
	catchupRetry = 5 * time.Second
	// fillPatience is how long it waits when everything has come, and is on its way to the disk.
	fillPatience = time.Minute
	// trialEvery is how often a node whose disk is nearly full finds out whether it lacks little. That costs the other node a
	// window of what it has to send at the most.
	trialEvery = time.Minute
)

// behind takes a leader's word that it has not in memory what this node's log needs next.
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

// raiseFloor notes a point that the log must not end before.
func (n *Node) raiseFloor(log int, p replica.Point) {
	if n.logs.at(log).floor.Less(p) {
		n.logs.at(log).floor = p
	}
}

// catchingOf returns the catch-up of a log, a new one if there is none, which must not end before floor.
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

// startCatchup begins to catch up, or begins again from another leader.
func (n *Node) startCatchup(o replica.StartCatchup) {
	if n.deposed {
		n.log.Warn("replica is too far behind; restart this node to resync it", logevent.CatchupNeedsRestart.Attr(), "log", o.Log)
		return
	}
	c := n.catchingOf(o.Log, n.logs.at(o.Log).wanted)
	n.logs.at(o.Log).wanted = replica.Point{}
	c.out = o
	n.log.Info("replica is too far behind; catching up in bulk", logevent.CatchupStarted.Attr(), "log", o.Log, "leader", n.nameOf(o.Leader), "epoch", o.Epoch)
	n.ask(o.Log, c)
}

// callOff ends what has given up nothing and isn't wanted any more: a new epoch has begun, or the engine is another one. The log
// goes on as it is.
func (n *Node) callOff(log int) {
	c := n.logs.at(log).catchup
	if c == nil || c.stage != catchupAsks {
		return
	}
	n.machine.CallOff(log)
	if !n.machine.Catching(log) { // nothing was given up before, either
		c.drop()
		n.logs.at(log).catchup = nil
	}
}

// giveUp begins to give up rounds, now that something has come for them.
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
			c.drop() // it is asked for again once the engine is open
		case c.out.Leader != from:
			n.ask(log, c)
		default:
			n.fillHeld(log, c)
		}
	})
}

// fillHeld has the shard take what has come so far.
func (n *Node) fillHeld(log int, c *catching) {
	n.beginFill(log, c, nil)
	for _, h := range c.held {
		n.shard(log).Bulk(c.out.Leader, h.frame, h.payload)
	}
	c.held = nil
}

// tried takes a frame for a node whose disk is nearly full. The sender stops behind a window that nobody acknowledges, so that
// only where little is lacking the end comes, too. Then there is room for that, and it may make some: the metadata says which
// topics were deleted since, and of these nothing is sent.
func (n *Node) tried(log int, c *catching, f heldFrame) {
	c.held = append(c.held, f)
	if f.payload != nil {
		c.size += int64(len(f.payload.Bytes()))
	}
	if _, last := f.frame.(*peerwire.CatchupDone); !last {
		return
	}
	if n.shards().Room() < 2*c.size-n.opts.Engine.spaceReserve() {
		return // somebody else has filled the disk
	}
	c.trial, c.little = false, true
	n.log.Info("disk nearly full; continuing catch-up because the backlog is small", logevent.FullDiskSmallCatchup.Attr(), "log", log, "bytes", c.size)
	if c.stage == catchupFills {
		n.fillHeld(log, c)
		return
	}
	n.giveUp(log, c)
}

// noteCatchup puts on record that rounds of the log are given up, before they are. A disk without space for that is waited for.
func (n *Node) noteCatchup(log int, c *catching, then func()) {
	c.note = nil
	failed := func(err error) {
		err = fmt.Errorf("saving catch-up progress: %w", err)
		if !slices.ContainsFunc([]error{unix.ENOSPC, unix.EDQUOT, unix.EMFILE, unix.ENFILE}, func(e error) bool { return errors.Is(err, e) }) {
			n.failed(err)
			return
		}
		n.log.Warn("cannot save catch-up progress: out of disk space or file descriptors; retrying", logevent.CatchupSaveRetried.Attr(), "log", log, "err", err)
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

// noteRetry is after how long a catch-up that could not be noted is noted again.
const noteRetry = time.Second

func (n *Node) shardDir(log int) string { return (&Engine{opts: n.opts.Engine}).shardDir(log) }

func (n *Node) wallMs() uint64 { return (&Engine{opts: n.opts.Engine}).wallMs() }

// ask asks the leader for what the log lacks.
func (n *Node) ask(log int, c *catching) {
	if c.stage == catchupNotes {
		return // what has come is taken first
	}
	if c.trial { // and it did not come to an end
		c.transfer = peerwire.Transfer{}
		c.drop()
	}
	c.trial, c.little, c.size = n.disks.space.Full && (c.stage == catchupFills || !n.logs.at(log).repairing), false, 0 // a repair frees space first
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
	positions := func(list []peerwire.Position) {
		for {
			k := min(len(list), peerwire.MaxPositions)
			n.opts.Peers.Bulk(leader, &peerwire.Catchup{Transfer: transfer, More: k < len(list), Positions: list[:k]}, nil, nil)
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

// beginFill has the shard give up what it has, if it has not yet, and take the transfer. positions gets what it has then.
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
		n.log.Warn("closing the catch-up progress file failed", logevent.CatchupCloseFailed.Attr(), "log", log, "err", err)
	}
	n.log.Info("caught up in bulk", logevent.CatchupFinished.Attr(), "log", log)
	if !n.reopener.active { // as it is when another log was complete a moment ago: this one is, too, on the disk
		n.reopen(len(n.engine.Load().shards))
	}
	n.reopener.whenOpen(func() {
		// The log ends behind the floor now.
		if err := wal.RemoveCatchupFile(waiter(n.disk), n.shardDir(log), log); err != nil {
			n.log.Warn("removing the progress file of a finished catch-up failed", logevent.CatchupCleanupFailed.Attr(), "log", log, "err", err)
		}
		n.logs.at(log).unfinished = false
		if s := n.shard(log); s != nil {
			s.Resume()
		}
		n.machine.CaughtUp(n.now(), log) // says nothing where it was for a fetch, which goes on
	})
}

// interrupted has the log ask again after a while.
func (n *Node) interrupted(log int, c *catching, err error) {
	n.log.Warn("bulk catch-up was interrupted; retrying", logevent.CatchupInterrupted.Attr(), "log", log, "err", err)
	c.again = n.now() + time.Second
	c.transfer = peerwire.Transfer{} // what comes of it still is nothing to wait for
}

// stepCatchups repeats requests that nobody answers, and returns when to look again.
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
		if now >= c.again {
			n.ask(log, c)
		}
		next = min(next, c.again)
	}
	return min(next, n.source.step(now))
}

// bulkCatchup handles the frames of catch-ups.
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
	if c.fetch != nil && !refused {
		n.machine.Fetching(c.heard, c.fetch.out.Epoch) // an election that nothing comes for any more ends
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
