package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// Stats is a picture of the engine at one moment; it belongs to the caller.
type Stats struct {
	Uptime time.Duration
	// Backend is how the disk is reached, "io_uring" or "pread"; Reason says why not io_uring.
	Backend, Reason string
	// Failure is what stopped part of the broker, nil while all is well.
	Failure error
	// Quarantined are the streams that recovery refused to serve.
	Quarantined []wal.QuarantineReport
	// Full says that publishes are refused, as a disk has no room for them.
	Full   bool
	Shards []ShardStats
	Coord  *coord.Stats
}

// ShardStats counts what one shard did since the start.
type ShardStats struct {
	// Rounds were committed, with Records records in RoundBytes bytes (padding included).
	Rounds, Records, RoundBytes uint64
	// Duplicates is how many publishes were recognised as sent before, Refused how many got an error. Evicted is how many producers'
	// windows were dropped for want of memory.
	Duplicates, Refused, Evicted uint64
	// QueuedBytes wait for the shard, PendingBytes for their segments; MemoryBytes are in use off the heap. FreeBytes are
	// left on the file system, -1 before that is known.
	QueuedBytes, PendingBytes, MemoryBytes, FreeBytes int64
	// CommitRing and StoreRing count the disk operations of the commit path and of everything behind it.
	CommitRing, StoreRing ring.Stats
	// Scrub counts what was read of full segments to find rot.
	Scrub wal.ScrubStats
	// Keys describes the key indexes, and Searches counts their use.
	Keys     wal.KeyStats
	Searches coord.SearchStats
	// Replicas are the nodes' copies of the log, in a cluster only: on the leader those of all nodes, elsewhere this one's.
	Replicas []ReplicaStats
}

// Stats asks every part of the engine for its figures; of topics and groups, for those of q.
func (e *Engine) Stats(ctx context.Context, q coord.Query) (*Stats, error) {
	c, err := e.coord.Stats(ctx, q)
	if err != nil {
		return nil, err
	}
	s := &Stats{Uptime: e.now(), Failure: e.Err(), Coord: c}
	e.mu.Lock()
	s.Quarantined = slices.Clone(e.quarantined)
	e.mu.Unlock()
	s.Full = e.room() < 0
	s.Backend, s.Reason = e.Backend()
	for i, sh := range e.shards {
		st := ShardStats{
			Rounds: sh.stats.Rounds.Load(), Records: sh.stats.Records.Load(), RoundBytes: sh.stats.RoundBytes.Load(),
			Duplicates: sh.stats.Duplicates.Load(), Refused: sh.stats.Refused.Load(), Evicted: sh.stats.Evicted.Load(),
			QueuedBytes: sh.queued.Load(), PendingBytes: sh.store.pending.Load(), FreeBytes: sh.store.free.Load(),
			MemoryBytes: e.pools[i].InUse(), Scrub: e.scrubbed(i), Keys: sh.store.store.KeyStats(), Searches: e.coord.SearchStats(i),
			CommitRing: sh.device.stats(), StoreRing: sh.store.device.stats(),
		}
		if sh.repl != nil {
			st.Replicas = sh.repl.replicas()
		}
		s.Shards = append(s.Shards, st)
	}
	return s, nil
}

// scrubbed returns what scrubs of a shard's segments have done since the process began. Any goroutine.
func (e *Engine) scrubbed(shard int) wal.ScrubStats {
	st := *e.stores[shard].scrubbed.Load()
	if shard < len(e.scrubbedBefore) {
		was := &e.scrubbedBefore[shard]
		st.Bytes, st.Damaged, st.Failed = st.Bytes+was.Bytes, st.Damaged+was.Damaged, st.Failed+was.Failed
	}
	return st
}

// Backend returns how the disk is reached, "io_uring" or "pread", and for the latter why.
func (e *Engine) Backend() (name, reason string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.backend, e.reason
}

// quarantineState says where to look: what a start has found has a report beside the files that it moved away, what was found
// since then hasn't yet.
func quarantineState(reason string, reports []wal.QuarantineReport) string {
	for _, r := range reports {
		if r.Stream.Kind == wal.Metadata {
			return "metadata is quarantined: see " + r.Report
		}
	}
	return fmt.Sprintf("metadata is quarantined: %s; the next start moves its files to metadata/quarantine, with a report", reason)
}

// hangs tells whether a round has been at the disk for long. Any goroutine.
func (s *shard) hangs() bool {
	since := time.Duration(s.flushing.Load())
	return since != 0 && s.eng.now()-since > stallAfter
}

func isMetadata(q wal.QuarantineReport) bool { return q.Stream.Kind == wal.Metadata }

// Healthy reports whether the engine serves all that it should, and its state in words. It never blocks.
func (e *Engine) Healthy() (ok bool, state string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.closed:
		return false, "closing"
	case e.failure != nil:
		return false, fmt.Sprintf("read only: %v", e.failure)
	case e.coord.Registry().Quarantined(), slices.ContainsFunc(e.quarantined, isMetadata):
		return false, quarantineState(e.coord.Registry().QuarantineReason(), e.quarantined)
	case e.coord.Trouble() != "":
		return false, e.coord.Trouble()
	case slices.ContainsFunc(e.shards, (*shard).hangs):
		return false, "a disk write has stalled: publishes are waiting for it"
	case len(e.quarantined) > 0:
		return true, fmt.Sprintf("serving, except %d quarantined partitions", len(e.quarantined))
	case e.coord.Fenced():
		return true, "serving, but writes are fenced by a final backup"
	case e.room() < 0:
		return true, "serving, but publishes are refused: the disk is nearly full"
	case slices.ContainsFunc(e.shards, func(s *shard) bool { return s.repl != nil && s.repl.noRoom.Load() != nil }):
		return true, "serving, but publishes are refused: no majority of the nodes has free space"
	}
	return true, "serving"
}
