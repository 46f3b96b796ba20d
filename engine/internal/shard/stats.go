package shard

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
)

// shardStats are counters that other goroutines read.
type shardStats struct {
	Rounds, Records, RoundBytes, Held, Duplicates, Refused, Evicted atomic.Uint64
}

// Stats returns the shard's figures, except for MemoryBytes and Searches.
func (s *Shard) Stats() port.ShardStats {
	c, l := &s.stats, s.store
	st := port.ShardStats{
		Rounds: c.Rounds.Load(), Records: c.Records.Load(), RoundBytes: c.RoundBytes.Load(), HeldRounds: c.Held.Load(),
		Duplicates: c.Duplicates.Load(), Refused: c.Refused.Load(), Evicted: c.Evicted.Load(),
		QueuedBytes: s.queued.Load(), PendingBytes: l.pending.Load(), FreeBytes: l.free.Load(),
		Scrub: *l.scrubbed.Load(), Keys: l.store.KeyStats(), WrittenOnceBytes: l.linked.Load(),
		CommitRing: s.device.Stats(), StoreRing: l.device.Stats(),
	}
	if s.repl != nil {
		st.Replicas = s.repl.replicas()
	}
	return st
}

// Health returns how long a standalone shard's oldest write has been at the disk, and whether a cluster's shard refuses
// publishes because no majority has free space.
func (s *Shard) Health() (flushing time.Duration, noRoom bool) {
	if since := time.Duration(s.flushing.Load()); since != 0 {
		flushing = s.cfg.Now() - since
	}
	return flushing, s.repl != nil && s.repl.noRoom.Load() != nil
}
