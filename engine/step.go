package engine

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/wal"
)

// A stepped engine (Options.Stepped) has no goroutines. Its owner drives it on one goroutine, with a simulated clock
// and disks, and it runs the same turns as any other.

// Step gives one turn to each part of the engine that has work. It reports whether there may be more to do at once, and
// otherwise when there will be, on the engine's clock, or wal.Never.
func (e *Engine) Step() (progress bool, next time.Duration) {
	now := e.now()
	if e.timekeeper != nil {
		e.timekeeper.tickIfDue(now, e)
	}
	progress, next = e.shards.Step(now)
	if e.coordStarted {
		if in := e.coord.Inbox(); e.coordNap.Ends(now, in, nil) {
			after := e.coord.Turn()
			if after < 0 || after > coord.MaxRest {
				after = coord.MaxRest
			}
			progress = !e.coordNap.Begin(false, now+after, in) || progress
		}
		next = min(next, e.coordNap.Next)
	}
	return progress || e.shards.Queued(), next // a later turn may have posted to a shard or store
}

// closeStepped is Close and abortOpen for a stepped engine.
func (e *Engine) closeStepped() error {
	if e.coordStarted {
		e.coord.End()
		e.coordStarted = false
	}
	if err := e.shards.Close(context.Background()); err != nil {
		return err
	}
	e.retirePools()
	return e.Err()
}

// Step is Engine.Step for a node opened with Engine.Stepped: its control loop takes a turn, then its engine.
func (n *Node) Step() (progress bool, next time.Duration) {
	if n.nap.Ends(n.now(), n.inbox, n.disk) {
		more, at := n.turn()
		progress = !n.nap.Begin(more, at, n.inbox)
	}
	next = n.nap.Next
	if e := n.engine.Load(); e != nil {
		more, at := e.Step()
		progress = progress || more
		if at != wal.Never {
			next = min(next, at)
		}
	}
	return progress || !n.inbox.Empty(), next
}

func (n *Node) closeStepped() error {
	n.stateMachine.Resign(n.now())
	n.executeOutputs()
	n.closeResources()
	return n.err
}
