package engine

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/wal"
)

// A stepped engine (Options.Stepped) starts no goroutines. Its owner calls Step from one goroutine, with a simulated
// clock and simulated disks. Each loop runs the same code for a turn as in a normal engine.

// Step gives one turn to each loop of the engine that has work. If progress is true, there may be more work, and the
// caller should call Step again at once. Otherwise the result next is the time on the engine's clock when work is due,
// or wal.Never if none is.
func (e *Engine) Step() (progress bool, next time.Duration) {
	now := e.now()
	if e.timekeeper != nil {
		e.timekeeper.tickIfDue(now, e)
	}
	progress, next = e.shards.RunSimulatedTurns(now)
	if e.coordStarted {
		if in := e.coord.Inbox(); e.coordSleepState.WakeIfDue(now, in, nil) {
			after := e.coord.Turn()
			if after < 0 || after > coord.MaxRest {
				after = coord.MaxRest
			}
			progress = !e.coordSleepState.TryBeginSleep(false, now+after, in) || progress
		}
		next = min(next, e.coordSleepState.NextTurnAt)
	}
	return progress || e.shards.AnyInboxHasWork(), next // a later turn may have posted to a shard or store
}

// RequestSnapshot makes a shard save a snapshot soon. It is for simulations, whose load is too light to make snapshots
// frequent. Only shard 0 has the metadata.
func (e *Engine) RequestSnapshot(shardID int, kind wal.SnapshotKind) {
	if kind == wal.SnapshotDedup {
		shard.Hooks(e.shards[shardID]).RequestSweep()
		return
	}
	e.coord.Renew(shardID, kind)
}

// closeStepped closes a simulated engine (Options.Stepped), for both Close and abortOpen.
func (e *Engine) closeStepped() error {
	if e.coordStarted {
		e.coord.End()
		e.coordStarted = false
	}
	if err := e.shards.Close(context.Background()); err != nil {
		return err
	}
	e.freeMemory()
	return e.Err()
}
