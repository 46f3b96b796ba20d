package shard

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// sharedProgress is the state of a log that other goroutines read.
type sharedProgress struct {
	mu          sync.Mutex
	logProgress replica.Progress
	changed     bool  // logProgress has changed since the last call of CopyLogProgress
	sealedBytes int64 // a copy of history.sealedBytes
	// hasUnsealedRecords is set while accepted records are not in a sealed round yet. It is set without mu, and cleared
	// under it.
	hasUnsealedRecords atomic.Bool
	// queuedStaleHeartbeats counts the leader's heartbeats that may be outdated and that the shard has yet to process;
	// see Shard.ApplyLeaderCommit.
	queuedStaleHeartbeats atomic.Int32
}

// HasQueuedStaleHeartbeat reports whether the shard has yet to process a heartbeat that may be outdated. Processing it
// may mark the log as incomplete. Call this method before CopyLogProgress.
func (s *Shard) HasQueuedStaleHeartbeat() bool {
	return s.repl.progress.queuedStaleHeartbeats.Load() > 0
}

// CopyLogProgress copies the log's progress to p if the progress has changed since the last call. It reuses p.Peers.
func (s *Shard) CopyLogProgress(p *replica.Progress) (changed bool) {
	g := &s.repl.progress
	g.mu.Lock()
	defer g.mu.Unlock()
	if changed = g.changed; changed {
		peers := append(p.Peers[:0], g.logProgress.Peers...)
		*p = g.logProgress
		p.Peers = peers
		g.changed = false
	}
	return changed
}

// LogBytesAndLatency returns the total size of the rounds that have entered the log since the shard was opened. It also
// returns an estimate of the 98th percentile of their commit latency.
func (s *Shard) LogBytesAndLatency() (bytes int64, latency time.Duration) {
	g := &s.repl.progress
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.sealedBytes, s.repl.commitLatency.get()
}

// PeerFlushedIndex returns the highest index that a follower has flushed, or 0 if that is unknown.
func (s *Shard) PeerFlushedIndex(peer replica.NodeID) replica.Index {
	g := &s.repl.progress
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.logProgress.Peers {
		if p.Node == peer {
			return p.Flushed
		}
	}
	return 0
}

// PeerFlushTime returns the shortest time that a follower needed for one of its last three flushes, or 0 if that is
// unknown. Unlike the running estimate, it is soon accurate for a very slow disk.
func (s *Shard) PeerFlushTime(peer replica.NodeID) (fastest time.Duration) {
	if i := slices.Index(s.repl.peerIDs, peer); i >= 0 {
		_, fastest, _ = s.repl.flushLatencyEstimators[i+1].recentSamples.newestFastestMedian()
	}
	return fastest
}

// exposeProgress copies the log's state to r.progress, where other goroutines read it.
func (r *replication) exposeProgress() {
	p := &r.scratchProgress
	r.log.Progress(p)
	for i := range p.Peers {
		q := &p.Peers[i]
		q.LagBytes = r.history.logBytesAfter(q.Flushed)
	}
	// The timer follows the journal, because a write can begin after its round is sealed, or outlast its truncation.
	r.shard.publishTimer.writing = r.shard.journal.WritingSince() != 0
	gathered, _ := r.shard.journal.Gathered()
	g := &r.progress
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sealedBytes = r.history.sealedBytes
	g.hasUnsealedRecords.Store(gathered > 0)
	if sameProgress(p, &g.logProgress) {
		return
	}
	peers := append(g.logProgress.Peers[:0], p.Peers...)
	g.logProgress = *p
	g.logProgress.Peers, g.changed = peers, true
}

func sameProgress(a, b *replica.Progress) bool {
	return a.Epoch == b.Epoch && a.Leading == b.Leading && a.Last == b.Last && a.Flushed == b.Flushed &&
		a.Commit == b.Commit && a.Acked == b.Acked && a.Complete == b.Complete && a.Diverged == b.Diverged &&
		slices.Equal(a.Peers, b.Peers)
}
