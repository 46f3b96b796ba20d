package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	// maxElectionWait is how long requests for partitions are held, in total, while the node knows no leader. It covers
	// a leadership transfer, and is well below the clients' request timeouts.
	maxElectionWait = time.Second
	// electionPollInterval is how often the node looks for a leader while it holds requests.
	electionPollInterval = time.Millisecond
)

// electionGate holds requests for partitions during an election. The former leader can then name its successor when it
// refuses them, and the successor can serve the clients that arrive before it is ready. An immediate refusal would make
// them back off and ask for metadata. Any goroutine may call its methods.
type electionGate struct {
	// listenerContext ends when the listener stops.
	listenerContext context.Context
	broker          Broker
	cluster         Cluster // nil on a standalone broker
	maxWait         time.Duration

	mu sync.Mutex
	// opened is closed when a leader is known or maxWait has passed. It is replaced only once a leader is known, so a
	// node that stays without one refuses further requests at once.
	opened <-chan struct{}
}

// wait returns when a leader is known, the election has taken too long, or ctx ends. It does not wait on a node that
// cannot take part in an election.
func (g *electionGate) wait(ctx context.Context) {
	if g.cluster == nil || !reachesMajority(g.cluster.Peers()) {
		return
	}
	select {
	case <-g.ensureWatching():
	case <-ctx.Done():
	}
}

// ensureWatching returns the channel for the current election. One goroutine polls for all waiting requests.
func (g *electionGate) ensureWatching() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened == nil {
		holding, open := context.WithTimeout(g.listenerContext, g.maxWait)
		g.opened = holding.Done()
		go func() {
			defer open()
			g.watch(holding)
		}()
	}
	return g.opened
}

// watch waits for a leader, and then prepares the gate for the next election. It polls less often once holding ends.
func (g *electionGate) watch(holding context.Context) {
	interval := electionPollInterval
	for g.broker.View().Leader < 0 && ctxtime.Sleep(g.listenerContext, interval) == nil {
		if holding.Err() != nil {
			interval = leaderPollInterval
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.opened = nil
}

// awaitElection holds the current request if it is for a partition's leader and none is known, and refreshes c.View.
func (c *conn) awaitElection() {
	if c.View.Leader >= 0 {
		return
	}
	switch kmsg.Key(c.APIKey) {
	case kmsg.Produce, kmsg.Fetch, kmsg.ShareFetch, kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch:
		c.flushIngress() // a leader that hands over can still commit the earlier requests
		c.s.electionGate.wait(c.Context)
		c.RefreshView()
	default:
	}
}
