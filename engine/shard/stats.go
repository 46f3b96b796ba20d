package shard

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// shardStats are counters that other goroutines read.
type shardStats struct {
	CommittedRoundCount, CommittedRecordCount, RoundBytes, HeldRoundCount,
	DuplicatePublishCount, RefusedPublishCount, EvictedWindowCount atomic.Uint64
}

func (st *shardStats) countCommitted(r *wal.Round) {
	st.CommittedRoundCount.Add(1)
	st.CommittedRecordCount.Add(uint64(r.Records()))
	st.RoundBytes.Add(uint64(r.Bytes()))
}

// Stats returns the shard's statistics. It leaves MemoryBytes and Searches for the caller to fill in.
func (s *Shard) Stats() port.ShardStats {
	c, l := &s.stats, s.storeLoop
	st := port.ShardStats{
		Rounds: c.CommittedRoundCount.Load(), Records: c.CommittedRecordCount.Load(),
		RoundBytes: c.RoundBytes.Load(), HeldRounds: c.HeldRoundCount.Load(),
		Duplicates: c.DuplicatePublishCount.Load(), Refused: c.RefusedPublishCount.Load(),
		Evicted:     c.EvictedWindowCount.Load(),
		QueuedBytes: s.queueUsage.total.Used(), PendingBytes: l.pendingWritebackBytes.Load(),
		FreeBytes:  l.freeBytes.Load(),
		TrashBytes: l.trashBytes.Load(),
		Scrub:      *l.scrubStats.Load(), Keys: l.segmentStore.KeyStats(), WrittenOnceBytes: l.writtenOnceBytes.Load(),
		CommitRing: s.deviceRef.Stats(), StoreRing: l.deviceRef.Stats(),
	}
	st.RoundsByFlushReason = make(map[string]uint64, flushReasonCount)
	for reason := range flushReasonCount {
		st.RoundsByFlushReason[reason.String()] = s.flushPolicy.roundCounts[reason].Load()
	}
	if s.repl != nil {
		st.Replicas = s.repl.replicaStats()
	}
	return st
}

// MajorityFull reports whether publishes are refused because no majority of the nodes has free disk space.
func (s *Shard) MajorityFull() bool {
	return s.repl != nil && s.repl.quorumDiskFullRefusal.Load() != nil
}

// PollWrites returns the age of the oldest unfinished journal write of any shard; see stat.OldestWrite.Poll.
func (set Set) PollWrites(interval time.Duration) (oldest time.Duration) {
	for _, s := range set {
		oldest = max(oldest, s.publishTimer.stats.OldestWrite.Poll(interval))
	}
	return oldest
}

// CommittedRoundCount returns how many rounds a log has committed since it was opened, including those of a catch-up.
func (set Set) CommittedRoundCount(log int) uint64 { return set[log].stats.CommittedRoundCount.Load() }
