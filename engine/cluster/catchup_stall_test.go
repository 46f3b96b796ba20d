package cluster

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// commitHidingPeers removes the commit indexes from heartbeats while hide is set.
type commitHidingPeers struct {
	meshPeers
	hide *atomic.Bool
}

func (p commitHidingPeers) Message(to replica.NodeID, m *replica.Message) bool {
	sent := *m
	if p.hide.Load() {
		sent.Commits = make([]replica.Index, len(m.Commits))
	}
	return p.meshPeers.Message(to, &sent)
}

// A follower restarts with a large round that it does not know to be committed. The next round fits the journal only
// after that one is trimmed, and only its frame shows that the logs match.
func TestNode_AFollowerLearnsACommitFromARoundThatDoesNotFit(t *testing.T) {
	t.Parallel()
	const messageBytes = 6_000_000 // more than a journal file
	var hide atomic.Bool
	c := newTrio(t, func(o *NodeOptions) {
		o.Peers, o.Lease, o.HistoryBytes = commitHidingPeers{o.Peers.(meshPeers), &hide}, steadyLease, 3*messageBytes
	})
	topic := c.declare("orders", 1).TopicID
	leader := c.leader()
	away := leader%3 + 1
	c.awaitInSync("before", away)
	hide.Store(true)
	c.commitAll(topic, 1, 1, messageBytes)
	c.eventually("both followers have the message", func() bool {
		s := c.nodes[leader].shard(0)
		sealedBytes, _ := s.LogBytesAndLatency()
		replicas := s.Stats().Replicas
		return sealedBytes > messageBytes && len(replicas) == 3 && replicas[1].LagBytes+replicas[2].LagBytes == 0
	})
	c.stop(away)
	hide.Store(false)
	c.commitAll(topic, 2, 2, messageBytes)
	c.start(away)
	c.awaitInSync("afterwards", away)
}

func TestCatchupStallDetector_ReportsOnlyALagWithoutProgress(t *testing.T) {
	var d catchupStallDetector
	var logged strings.Builder
	logger, now := slog.New(slog.NewTextHandler(&logged, nil)), time.Hour
	for _, step := range []struct {
		name          string
		lags          bool
		roundsPerPoll uint64
		wantStalled   bool
		wantReports   int
	}{
		{"idle and up to date", false, 0, false, 0},
		{"slow", true, 1, false, 0},
		{"stuck", true, 0, true, 1},
		{"moving again", true, 1, false, 1},
		{"stuck again", true, 0, true, 2},
		{"caught up", false, 0, false, 2},
	} {
		for poll := range uint64(5) {
			now += catchupStallTimeout / 2
			d.observe(now, step.lags, poll*step.roundsPerPoll, logger, 0)
		}
		if n := strings.Count(logged.String(), "catchup.stalled"); d.stalled != step.wantStalled || n != step.wantReports {
			t.Errorf("%s: stalled is %t, after %d reports", step.name, d.stalled, n)
		}
	}
}
