package engine

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// DefaultOffloadBytes is the suggested value of NodeOptions.OffloadBytes.
const DefaultOffloadBytes = 8 << 20

// A node counts as isolated after leasesUntilIsolated lease periods without a working leader. An election takes less.
const leasesUntilIsolated = 3

// maxInSyncLag is how old the data of View.Follower may be, apart from the delay of the heartbeats that measure it.
const maxInSyncLag = time.Second

// nodeReads decides whether a node serves reads while it does not lead, and in which role.
type nodeReads struct {
	replicaReads delivery.Replica
	// inSync is the condition of View.Follower.
	inSync atomic.Bool
	// lastLedAt is when this node last led with a majority, or started. It belongs to the control loop.
	lastLedAt time.Duration
	// leadsWithDamagedFiles is set if the node leads with damaged files, because no other can take over. It belongs to
	// the control loop.
	leadsWithDamagedFiles bool
}

func (r *nodeReads) init(o *NodeOptions, now time.Duration) {
	r.lastLedAt = now
	if len(o.Nodes) > 1 {
		r.replicaReads.OffloadBytes = o.OffloadBytes
	}
}

// publishReadRole derives the node's role for reads from its status.
func (n *Node) publishReadRole(st *NodeStatus) {
	if r := &n.readState.replicaReads; r.HoldsLease.Load() == nil && !n.cluster.Alone() {
		holdsLease := func() bool { return int64(n.now()) < n.leaseEnd.Load() }
		r.HoldsLease.Store(&holdsLease)
	}
	role, now := protocol.NodeFollowing, n.now()
	switch {
	case st.Serving:
		role, n.readState.lastLedAt = protocol.NodeLeading, now
	case now-max(n.readState.lastLedAt, n.lastHeartbeatAt) > leasesUntilIsolated*cmp.Or(n.opts.Lease, replica.DefaultLease):
		role = protocol.NodeIsolated
	}
	intact := st.Standing == replica.Voter && !st.Diverged && !st.Failed && !st.Stalled && !n.deposedUntilRestart &&
		!n.logs.any((*logState).isRebuilding)
	// An isolated node cannot catch up, so it serves the data that it has.
	current := !st.Behind || role == protocol.NodeIsolated
	n.readState.replicaReads.Replaceable.Store(!n.cluster.Alone() && !n.readState.leadsWithDamagedFiles)
	n.readState.replicaReads.SetRole(role, n.engine.Load() != nil && (st.Serving || (intact && current)))

	oldest := now - maxInSyncLag - 2*cmp.Or(n.opts.Heartbeat, replica.DefaultHeartbeat)
	lagsOrDamaged := n.logs.any(func(l *logState) bool { return l.lag.completeAt < oldest || l.damaged })
	n.readState.inSync.Store(role == protocol.NodeFollowing && intact && !st.Behind && !lagsOrDamaged &&
		!st.FullDisks.Has(n.opts.Self) && st.Unfit&reasonStalledLoop == 0)
}

// commitLag measures how old a follower's copy of a log is, by the time that it takes to reach the commit indexes in
// the leader's heartbeats.
type commitLag struct {
	// commit is the log's own commit index. It has all that the leader had committed at completeAt.
	commit     replica.Index
	completeAt time.Duration
	// target is the leader's commit index at targetAt, which the log must reach next.
	target   replica.Index
	targetAt time.Duration
}

func (l *commitLag) onHeartbeat(now time.Duration, leaderCommit replica.Index) {
	if l.commit >= l.target {
		l.completeAt, l.target, l.targetAt = l.targetAt, leaderCommit, now
	}
}

// ExpediteCommits makes a leader report each commit to a follower at once, for the time given. Otherwise the follower
// learns of it with the next round or heartbeat. Any goroutine may call it.
func (n *Node) ExpediteCommits(follower replica.NodeID, d time.Duration) {
	if e := n.servingEngine.Load(); e != nil {
		for _, s := range e.shards {
			s.ExpediteCommits(follower, d)
		}
	}
}

// isRebuilding reports whether the log's partitions may have holes or are about to be replaced.
func (l *logState) isRebuilding() bool { return l.catchup != nil || l.catchupUnfinished || l.repairing }

// engineForReads returns the engine if reads may be passed to it, or nil. Any goroutine may call it.
func (n *Node) engineForReads() *Engine {
	if _, readable := n.readState.replicaReads.Role(); !readable || n.Sidelined() {
		return nil
	}
	return n.engine.Load()
}

// ReadStats describes a node's part in follower reads. The counters begin with the process.
type ReadStats struct {
	// Readable is set if the node serves readers and searches at the moment.
	Readable bool
	// FollowerBytes is the size of the records that it has sent for FETCH as a follower.
	FollowerBytes uint64
	// Detached counts how often it has let a consumer continue without a leader.
	Detached uint64
	// Offloaded counts the messages that it delivered as the leader while their data came from a follower.
	// OffloadTimeouts counts how often it timed out waiting for such a follower.
	Offloaded, OffloadTimeouts uint64
}

// ReadStats returns the node's figures for follower reads. Any goroutine may call it.
func (n *Node) ReadStats() ReadStats {
	r := &n.readState.replicaReads
	return ReadStats{
		Readable: n.engineForReads() != nil, FollowerBytes: r.FetchedBytes.Load(), Detached: r.Detached.Load(),
		Offloaded: r.Referred.Load(), OffloadTimeouts: r.Timeouts.Load(),
	}
}
