package cluster

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// logState is what a node's control loop knows about one log. It outlives a reopening of the engine.
type logState struct {
	// endAtLastFence is where the log ended when it was last told to refuse older epochs; see Node.fenceLogs.
	endAtLastFence replica.Point
	// mayLackCommittedRounds is set if the log may lack committed rounds; see replica.Progress.Complete.
	mayLackCommittedRounds bool
	// staleHeartbeatQueued is set if the shard's inbox holds a possibly outdated heartbeat. Once the shard processes
	// it, the log may stop counting as up to date; see shard.Shard.HasQueuedStaleHeartbeat.
	staleHeartbeatQueued bool
	// commitLag tracks how far the log lags behind the leader's while this node is a follower.
	commitLag commitLagTracker
	// electionFetch is set while a newly elected node fetches missing rounds.
	electionFetch *electionRoundFetch

	// catchup is set while the log catches up in bulk.
	catchup *catchupReceiver
	// catchupFloor is the committed round that the log must reach to be complete. nextCatchupFloor is the same for a
	// catch-up that is about to start. It raises catchupFloor only once that catch-up discards rounds.
	catchupFloor, nextCatchupFloor replica.Point
	// catchupUnfinished is set from when a catch-up's progress file is saved until the catch-up completes. Meanwhile
	// any part of the log's data may be missing.
	catchupUnfinished bool
	catchupStall      catchupStallDetector

	// damaged is set if the log has corrupt files whose repair has not begun. repairing is set while they are being
	// rebuilt from the leader.
	damaged, repairing bool
}

func (l *logState) isIncomplete() bool         { return l.mayLackCommittedRounds }
func (l *logState) hasStaleHeartbeat() bool    { return l.staleHeartbeatQueued }
func (l *logState) hasUnfinishedCatchup() bool { return l.catchupUnfinished }
func (l *logState) isDamaged() bool            { return l.damaged }
func (l *logState) isRepairing() bool          { return l.repairing }

// logStates is indexed by log. It grows on demand, because a new node learns the number of logs from its cluster.
type logStates []*logState

func (s *logStates) getOrCreate(log int) *logState {
	for len(*s) <= log {
		*s = append(*s, new(logState))
	}
	return (*s)[log]
}

// copyOrZero returns a copy of a log's state, or the zero value if there is no such log. Unlike getOrCreate, it is safe
// for a log number that a peer has sent.
func (s logStates) copyOrZero(log uint16) logState {
	if int(log) >= len(s) {
		return logState{}
	}
	return *s[log]
}

func (s logStates) any(is func(*logState) bool) bool { return slices.ContainsFunc(s, is) }
