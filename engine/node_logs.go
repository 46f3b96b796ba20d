package engine

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/replica"
)

// logState is what a node's control loop knows about one log. It outlives a reopening of the engine.
type logState struct {
	// fencedEnd is where the log ended when it was last fenced.
	fencedEnd replica.Point
	// mayLackCommittedRounds is set if the log may lack committed rounds; see replica.Progress.Complete.
	mayLackCommittedRounds bool
	// staleHeartbeatQueued is set if the shard has yet to process a heartbeat that may make the log incomplete; see
	// shard.Shard.Doubting.
	staleHeartbeatQueued bool
	// lag is measured while the node follows.
	lag commitLag
	// fetch is set while a newly elected node fetches missing rounds.
	fetch *roundFetch

	// catchup is set while the log catches up in bulk.
	catchup *catchupReceiver
	// catchupFloor is the point that the log must not end before. nextCatchupFloor becomes the floor once the next
	// catch-up discards anything.
	catchupFloor, nextCatchupFloor replica.Point
	// catchupUnfinished is set if a catch-up was persisted and has not ended, so the log may lack anything.
	catchupUnfinished bool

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

func (s *logStates) at(log int) *logState {
	for len(*s) <= log {
		*s = append(*s, new(logState))
	}
	return (*s)[log]
}

// copyOrZero returns a copy of the state of a log that a peer has named, and that may not exist.
func (s logStates) copyOrZero(log uint16) logState {
	if int(log) >= len(s) {
		return logState{}
	}
	return *s[log]
}

func (s logStates) any(is func(*logState) bool) bool { return slices.ContainsFunc(s, is) }
