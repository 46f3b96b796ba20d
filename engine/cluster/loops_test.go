package cluster

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/protocol"
)

// blocker holds whichever loop calls block, until release.
type blocker struct {
	entered, released chan struct{}
	enter, release    func()
}

func newBlocker(t *testing.T) *blocker {
	b := &blocker{entered: make(chan struct{}), released: make(chan struct{})}
	b.enter, b.release = sync.OnceFunc(func() { close(b.entered) }), sync.OnceFunc(func() { close(b.released) })
	t.Cleanup(b.release)
	return b
}

func (b *blocker) block() {
	b.enter()
	<-b.released
}

// Whichever loop is blocked, it is found, the others are not accused, and another node takes over meanwhile.
func TestNode_ALeaderWithAStalledLoopIsReplaced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		block func(t *testing.T, n *Node, b *blocker)
		// waiting are the loops that may wait for the blocked one.
		waiting string
	}{
		"coordinator": {waiting: "delivery loop", block: func(t *testing.T, n *Node, b *blocker) {
			keep := func(string, string) bool { b.block(); return true }
			q := coord.Query{Topics: true, Filter: &coord.Filter{Keep: keep}}
			go func() { _, _ = n.Engine().Stats(t.Context(), q) }()
		}},
		"delivery loop 0": {waiting: "coordinator", block: func(_ *testing.T, n *Node, b *blocker) {
			n.Engine().WriteKafkaRows([]coord.Row{{Key: "k", Value: []byte("v")}}, func(error) { b.block() })
		}},
		"shard 0":           {block: func(_ *testing.T, n *Node, b *blocker) { n.shard(0).RunAfterResponsesFlushed(b.block) }},
		"node control loop": {block: func(_ *testing.T, n *Node, b *blocker) { n.runOnLoop(b.block) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newTrio(t, withSeparateLanes)
			topic := cluster.declare("orders", 1)
			cluster.commitAll(topic.TopicID, 1, 10, 100)
			first := cluster.leader()
			old, b := cluster.nodes[first], newBlocker(t)
			c.block(t, old, b)
			<-b.entered

			// These checks come faster than a real watcher's, so a loop may be accused until it has run.
			var watcher loopwatch.Watcher
			cluster.eventually("only the blocked loop is stalled", func() bool {
				watcher.Check(old.Loops())
				return slices.Equal([]string{name}, slices.DeleteFunc(watcher.Stalled(), func(loop string) bool {
					return c.waiting != "" && strings.HasPrefix(loop, c.waiting)
				}))
			})
			old.SetLoopStalled(true)
			cluster.leader(first)
			cluster.eventually("the old leader is sidelined", old.Sidelined)
			_, err := newNodePeer(t, old).publish(numbered(topic.TopicID, 11, 100))
			if enginetest.ErrorCode(err) != protocol.CodeStaleLeaderEpoch {
				t.Errorf("the old leader responds with %v", err)
			}
			cluster.eventually("the next leader commits", func() bool {
				_, err := newNodePeer(t, cluster.nodes[cluster.leader(first)]).publish(numbered(topic.TopicID, 11, 100))
				return err == nil
			})

			b.release()
			cluster.eventually("every loop runs", func() bool {
				watcher.Check(old.Loops())
				return watcher.Stalled() == nil
			})
			old.SetLoopStalled(false)
			cluster.waitStanding(first, replica.Voter)
			cluster.takeOver(first)
			cluster.eventually("nothing is lost", func() bool { return cluster.tryAckAll("g", topic.TopicID, 11) })
		})
	}
}

// A turn may take far longer than the limit, as long as the loop gets through its events.
func TestNode_ABusyLoopIsNotStalled(t *testing.T) {
	t.Parallel()
	cluster := newTrio(t, func(o *NodeOptions) { o.Lease = steadyLease })
	cluster.declare("orders", 1)
	n := cluster.nodes[cluster.leader()]
	for name, post := range map[string]func(func()){
		"node control loop": n.runOnLoop,
		"shard 0":           n.shard(0).RunAfterResponsesFlushed,
		"coordinator":       func(f func()) { n.Engine().Control().Coordinator.Beginnings(func([]coord.Beginning) { f() }) },
	} {
		loops := slices.DeleteFunc(n.Loops(), func(l loopwatch.Loop) bool { return l.Name != name })
		if len(loops) != 1 {
			t.Fatalf("%d loops are called %q", len(loops), name)
		}
		b := newBlocker(t)
		post(b.block) // so that all the events below are in one turn
		<-b.entered
		var watcher loopwatch.Watcher
		var events sync.WaitGroup
		for range 3 * loopwatch.StallAfter / loopwatch.CheckEvery {
			events.Add(1)
			post(func() {
				defer events.Done()
				if stalled, _ := watcher.Check(loops); stalled != nil {
					t.Errorf("%s is stalled", name)
				}
			})
		}
		b.release()
		events.Wait()
	}
}
