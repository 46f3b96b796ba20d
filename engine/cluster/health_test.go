package cluster

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

// What a leader says after a silence may be old. After an election it is not, and a healthy follower says so soon,
// however rare the heartbeats are; one that was frozen has heartbeats from before to read, and waits for a new one.
func TestNode_DoubtsHeartbeatsAsLongAsTheyMayBeOld(t *testing.T) {
	const silence = 10 * time.Second
	for _, c := range []struct {
		name       string
		beat, runs time.Duration // runs: how often the control loop does
		want       time.Duration
	}{
		{"an election", time.Second, logPollInterval, heartbeatBurstWindow},
		{"an election, with the default", 0, logPollInterval, staleHeartbeatIntervals * replica.DefaultHeartbeat},
		{"frozen", time.Second, silence, staleHeartbeatIntervals * time.Second},
		{"frozen, with the default", 0, silence, staleHeartbeatIntervals * replica.DefaultHeartbeat},
	} {
		at := &enginetest.SimClock{Elapsed: time.Hour}
		n := &Node{opts: NodeOptions{Heartbeat: c.beat, Engine: engine.Options{Clock: at}}}
		n.lastTurnAt.Store(int64(at.Elapsed))
		n.onLeaderCommits(&replica.LeaderCommits{Epoch: 1})
		for end := at.Elapsed + silence; at.Elapsed < end; n.lastTurnAt.Store(int64(at.Elapsed)) {
			at.Elapsed += c.runs
			n.recordResumeAfterFreeze()
		}
		n.onLeaderCommits(&replica.LeaderCommits{Epoch: 2})
		if doubt := n.heartbeatsStaleUntil - at.Elapsed; doubt != c.want {
			t.Errorf("%s: in doubt for %v, want %v", c.name, doubt, c.want)
		}
	}
}
