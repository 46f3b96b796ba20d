package shard

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
)

// shardStats are counters that other goroutines read.
type shardStats struct {
	CommittedRounds, CommittedRecords, RoundBytes, HeldRounds,
	DuplicatePublishes, RefusedPublishes, EvictedWindows atomic.Uint64
}

// Stats returns the shard's statistics. It leaves MemoryBytes and Searches for the caller to fill in.
func (s *Shard) Stats() port.ShardStats {
	c, l := &s.stats, s.store
	st := port.ShardStats{
		Rounds: c.CommittedRounds.Load(), Records: c.CommittedRecords.Load(),
		RoundBytes: c.RoundBytes.Load(), HeldRounds: c.HeldRounds.Load(),
		Duplicates: c.DuplicatePublishes.Load(), Refused: c.RefusedPublishes.Load(), Evicted: c.EvictedWindows.Load(),
		QueuedBytes: s.queueUsage.totalBytes.Load(), PendingBytes: l.pendingWritebackBytes.Load(),
		FreeBytes:  l.freeBytes.Load(),
		TrashBytes: l.trashBytes.Load(),
		Scrub:      *l.scrubStats.Load(), Keys: l.store.KeyStats(), WrittenOnceBytes: l.writtenOnceBytes.Load(),
		CommitRing: s.deviceRef.Stats(), StoreRing: l.deviceRef.Stats(),
	}
	if s.repl != nil {
		st.Replicas = s.repl.replicaStats()
	}
	return st
}

// DiskHealth returns two signs of trouble. On a standalone broker, flushing is how long the oldest unfinished write has
// taken so far. In a cluster, noRoom is set if publishes are refused because no majority has free disk space.
func (s *Shard) DiskHealth() (flushing time.Duration, noRoom bool) {
	if since := time.Duration(s.flushingSince.Load()); since != 0 {
		flushing = s.cfg.Now() - since
	}
	return flushing, s.repl != nil && s.repl.quorumDiskFullRefusal.Load() != nil
}
