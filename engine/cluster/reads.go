package cluster

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/protocol"
)

// DefaultOffloadBytes is the suggested value of NodeOptions.OffloadBytes.
const DefaultOffloadBytes = 8 << 20

// A node counts as isolated after isolationLeaseMultiple lease periods without a working leader, where a lease
// counts as at least the default one. An election takes less.
const isolationLeaseMultiple = 3

// maxInSyncLag is the longest time by which a follower's data may lag behind the leader's if View.Follower is to offer
// it for reads. Two heartbeat intervals are allowed in addition, because the lag is measured by heartbeats.
const maxInSyncLag = time.Second

// followerReadState decides whether a node serves reads while it does not lead, and in which role.
type followerReadState struct {
	deliveryReplicaState delivery.Replica
	// inSync is set while this node is a follower with intact, recent data and free disk space. View.Follower is set
	// only then.
	inSync atomic.Bool
	// lastLeadingAt is when this node last led with a majority, or started. It belongs to the control loop.
	lastLeadingAt time.Duration
	// leadsWithDamagedFiles is set if the node leads with damaged files, because no other can take over. It belongs to
	// the control loop.
	leadsWithDamagedFiles bool
}

func (r *followerReadState) init(o *NodeOptions, now time.Duration) {
	r.lastLeadingAt = now
	if len(o.Nodes) > 1 {
		r.deliveryReplicaState.OffloadBytes = o.OffloadBytes
	}
}

// updateReadRole decides from st whether the node is leading, following or isolated, and whether it may serve reads. It
// publishes the result to the delivery loops and the event loops.
func (n *Node) updateReadRole(st *NodeStatus) {
	if r := &n.followerReadState.deliveryReplicaState; r.HoldsLease.Load() == nil && !n.cluster.Alone() {
		holdsLease := func() bool { return int64(n.now()) < n.leaderLeaseEnd.Load() }
		r.HoldsLease.Store(&holdsLease)
	}
	role, now := protocol.NodeFollowing, n.now()
	switch {
	case st.Serving:
		role, n.followerReadState.lastLeadingAt = protocol.NodeLeading, now
	case now-max(n.followerReadState.lastLeadingAt, n.lastHeartbeatAt) >
		isolationLeaseMultiple*max(n.opts.Lease, replica.DefaultLease):
		role = protocol.NodeIsolated
	}
	intact := st.Standing == replica.Voter && !st.Diverged && !st.Failed && !st.Stalled && !n.deposedUntilRestart &&
		!n.logStates.any((*logState).isRebuilding)
	// An isolated node cannot catch up, so it serves the data that it has.
	current := !st.Behind || role == protocol.NodeIsolated
	n.followerReadState.deliveryReplicaState.Replaceable.Store(!n.cluster.Alone() &&
		!n.followerReadState.leadsWithDamagedFiles)
	n.followerReadState.deliveryReplicaState.SetRole(role,
		n.engine.Load() != nil && (st.Serving || (intact && current)))

	oldest := now - maxInSyncLag - 2*n.opts.heartbeat()
	lagsOrDamaged := n.logStates.any(func(l *logState) bool { return l.commitLag.completeAsOf < oldest || l.damaged })
	n.followerReadState.inSync.Store(role == protocol.NodeFollowing && intact && !st.Behind && !lagsOrDamaged &&
		!st.FullDisks.Has(n.opts.Self) && st.Unfit&reasonStalledLoop == 0)
}

// commitLagTracker measures how old a follower's copy of a log is. It notes the leader's commit index from a heartbeat,
// and when the log has reached that index, the copy is complete as of that heartbeat's arrival.
type commitLagTracker struct {
	// localCommit is the log's own commit index. The log has everything that the leader had committed at the time
	// completeAsOf.
	localCommit  replica.Index
	completeAsOf time.Duration
	// targetCommit is the index that the log must reach next. It is the leader's commit index in the heartbeat that
	// arrived at targetReceivedAt.
	targetCommit     replica.Index
	targetReceivedAt time.Duration
}

func (l *commitLagTracker) onHeartbeat(now time.Duration, leaderCommit replica.Index) {
	if l.localCommit >= l.targetCommit {
		l.completeAsOf, l.targetCommit, l.targetReceivedAt = l.targetReceivedAt, leaderCommit, now
	}
}

// ExpediteCommits makes a leader report each commit to the given follower immediately, during the next period of length
// d. Otherwise the follower learns of it with the next round or heartbeat. Any goroutine may call it.
func (n *Node) ExpediteCommits(follower replica.NodeID, d time.Duration) {
	if e := n.servingEngine.Load(); e != nil {
		for _, s := range e.Control().Shards {
			s.ExpediteCommits(follower, d)
		}
	}
}

// isRebuilding reports whether the log's partitions may be missing records, or are about to be replaced, because of a
// catch-up or a repair.
func (l *logState) isRebuilding() bool { return l.catchup != nil || l.catchupUnfinished || l.repairing }

// engineForReads returns the engine if reads may be passed to it, or nil. Any goroutine may call it.
func (n *Node) engineForReads() *engine.Engine {
	if _, readable := n.followerReadState.deliveryReplicaState.Role(); !readable || n.Sidelined() {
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
	// Detached counts the subscriptions with protocol.SubFlagFollower that this node has served. With that flag, a
	// consumer continues to read while there is no leader.
	Detached uint64
	// Offloaded counts the messages that this node delivered as the leader while a follower sent their data.
	// OffloadTimeouts counts how often this node timed out waiting for such a delivery.
	Offloaded, OffloadTimeouts uint64
}

// ReadStats returns the node's figures for follower reads. Any goroutine may call it.
func (n *Node) ReadStats() ReadStats {
	r := &n.followerReadState.deliveryReplicaState
	return ReadStats{
		Readable: n.engineForReads() != nil, FollowerBytes: r.FetchedBytes.Load(), Detached: r.Detached.Load(),
		Offloaded: r.Referred.Load(), OffloadTimeouts: r.Timeouts.Load(),
	}
}
