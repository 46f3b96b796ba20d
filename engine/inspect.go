package engine

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// Shards returns the number of shards that the data directory has. Any goroutine may call it.
func (e *Engine) Shards() int { return len(e.shards) }

// RetentionHolds returns the groups that keep retention from removing messages, largest first. It never blocks. Any
// goroutine may call it.
func (e *Engine) RetentionHolds() []coord.RetentionHold { return e.coord.RetentionHolds() }

// UnconfirmedShares returns how many placements ("shares") of spread topics have their retention paused until their
// topic's definition is confirmed. Only the leader knows this number.
func (e *Engine) UnconfirmedShares() int { return e.coord.UnconfirmedShares() }

// CompactionStalls returns the topics whose compaction is behind or has failed. It never blocks. Any goroutine may call
// it.
func (e *Engine) CompactionStalls() []coord.CompactionStall { return e.coord.CompactionStalls() }

// Losses returns the partitions that have lost compacted or delayed messages. It never blocks. Any goroutine may call
// it.
func (e *Engine) Losses() []coord.Loss { return e.coord.Losses() }

// Loops lists the engine's loops, so that their progress can be watched. Any goroutine may call it.
func (e *Engine) Loops() []loopwatch.Loop { return slices.Concat(e.coord.Loops(), e.shards.Loops()) }
