package engine

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/wal"
)

// A stepped engine (Options.Stepped) has no goroutines: who opened it drives it, on one goroutine, and gives it a clock and
// disks to match. It runs the same code as one with goroutines, turn by turn.

// Step does everything that can be done without blocking: each part of the engine that has something to do takes one turn. It reports
// whether there may be more to do at once, and otherwise on the engine's clock when there will be; wal.Never without something to come.
func (e *Engine) Step() (progress bool, next time.Duration) {
	now := e.now()
	progress, next = e.shards.Step(now)
	if e.coordBegun {
		if in := e.coord.Inbox(); e.coordNap.Ends(now, in, nil) {
			after := e.coord.Turn()
			if after < 0 || after > coord.MaxRest {
				after = coord.MaxRest
			}
			progress = !e.coordNap.Begin(false, now+after, in) || progress
		}
		next = min(next, e.coordNap.Next)
	}
	return progress || e.shards.Queued(), next // later turns may have posted to them
}

// closeStepped is Close of a stepped engine, and abandon of one that could not be opened: it waits on the disks.
func (e *Engine) closeStepped() error {
	if e.coordBegun {
		e.coord.End()
		e.coordBegun = false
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

// closeStepped is Close of a stepped node.
func (n *Node) closeStepped() error {
	n.machine.Resign(n.now())
	n.carryOut()
	n.end()
	return n.err
}
