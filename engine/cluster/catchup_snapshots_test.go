package cluster

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

// blockCoordinator keeps an engine's coordinator busy until release is called. The engine must have a topic.
func blockCoordinator(t *testing.T, e *engine.Engine) (release func()) {
	blocked, released := make(chan struct{}), make(chan struct{})
	keep := func(string, string) bool {
		close(blocked)
		<-released
		return false
	}
	go func() { _, _ = e.Stats(t.Context(), coord.Query{Topics: true, Filter: &coord.Filter{Keep: keep}}) }()
	<-blocked
	return sync.OnceFunc(func() { close(released) })
}

// onControlLoop runs f on the node's control loop, and waits for it.
func (n *Node) onControlLoop(f func()) {
	done := make(chan struct{})
	n.runOnLoop(func() {
		f()
		close(done)
	})
	<-done
}

func TestNode_RepeatedRequestsShareOneSnapshot(t *testing.T) {
	t.Parallel()
	said := &enginetest.LogLines{}
	c := newTrio(t, func(o *NodeOptions) {
		o.HistoryBytes, o.Lease, o.Engine.Shards = 64<<10, steadyLease, 1
		o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil))
	})
	topic := c.declare("orders", 1).TopicID
	leader := c.leader()
	away, other := followers(leader)
	c.awaitInSync("before", away)
	c.stop(away)
	const messages = 300
	c.commitAll(topic, 1, messages, 1000)
	release := blockCoordinator(t, c.nodes[leader].Engine())
	defer release()
	var lostSnapshots atomic.Bool
	c.m.lose(func(f peerwire.BulkFrame) bool {
		_, isSnapshot := f.(*peerwire.Snapshot)
		_, isLast := f.(*peerwire.CatchupDone)
		return (isSnapshot || isLast) && lostSnapshots.Load()
	})
	c.start(away)

	// awaitSnapshots returns those of a new transfer, once the follower has stored everything else.
	var transfer peerwire.Transfer
	awaitSnapshots := func(reached func(*catchupSender) bool) (snapshots *catchupSnapshots) {
		t.Helper()
		c.eventually("only the snapshots are missing", func() bool {
			c.nodes[leader].onControlLoop(func() {
				for _, s := range c.nodes[leader].catchupSource.senders {
					if s.peer == away && s.transfer != transfer && reached(s) {
						transfer, snapshots = s.transfer, s.snapshots
					}
				}
			})
			return snapshots != nil
		})
		return snapshots
	}
	repeatRequest := func() {
		n := c.nodes[away]
		n.onControlLoop(func() { n.requestCatchup(0, n.logStates[0].catchup) })
	}
	waiting := func(s *catchupSender) bool { return s.awaitsSnapshots && s.flowControl.Unacknowledged() == 0 }
	first := awaitSnapshots(waiting)
	attempts := said.Count("catchup.sending")
	for range 3 {
		repeatRequest()
		if awaitSnapshots(waiting) != first {
			t.Fatal("a repeated request has asked for other snapshots")
		}
	}

	// The finished snapshots cross the next request on their way.
	lostSnapshots.Store(true)
	release()
	transfer = peerwire.Transfer{}
	awaitSnapshots(func(s *catchupSender) bool { return s.awaitsLiveStreamJoin })
	lostSnapshots.Store(false)
	repeatRequest()
	c.awaitInSync("afterwards", away)
	if more := said.Count("catchup.sending") - attempts; more > 0 {
		t.Errorf("the catch-up has begun %d more times", more)
	}
	c.stop(other)
	c.commitAll(topic, messages+1, messages+5, 100)
}

func TestCatchupReceiver_RepeatsNoRequestWhileItStoresRounds(t *testing.T) {
	c := catchupReceiver{stage: catchupReceiving, transfer: peerwire.Transfer{ID: 1}}
	now, rounds := time.Duration(0), uint64(0)
	for range 60 {
		now, rounds = now+time.Second, rounds+1
		c.postponeRetryWhileStoring(now, rounds)
		if now >= c.requestRetryAt {
			t.Fatalf("the request is repeated after %v", now)
		}
	}
	c.postponeRetryWhileStoring(now+catchupRetryInterval, rounds)
	if want := now + catchupRetryInterval; c.requestRetryAt != want {
		t.Errorf("without progress the request is repeated at %v, want %v", c.requestRetryAt, want)
	}
}
