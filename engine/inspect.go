package engine

import "github.com/mortarmq/mortarmq/engine/coord"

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
