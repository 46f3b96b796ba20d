package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestTrims_AFollowerAppliesThemAfterACatchup(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 2} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			t.Parallel()
			c := newTrio(t, func(o *NodeOptions) {
				o.Lease, o.HistoryBytes = steadyLease, 32<<10
				o.Engine.Shards, o.Engine.RetentionEvery = shards, 30*time.Millisecond
			})
			first := c.leader()
			leader, id := TrimmedTopic{T: t, Engine: c.nodes[first].Engine()}, first%3+1
			c.waitStanding(id, replica.Voter)
			c.waitStanding(id%3+1, replica.Voter)
			leader.Configure(CompactLater)
			leader.Publish(0, 10)
			segments := func(id replica.NodeID) int {
				if e := c.nodes[id].Engine(); e != nil {
					shard.Hooks(ShardOf(e, 1, 0)).RequestSweep()
				}
				return len(c.topicFiles(id, "../1/0/*.mqs")) + len(c.topicFiles(id, "kept-*"))
			}
			c.eventually("the follower has a segment", func() bool { return segments(id) > 0 })
			c.stop(id)
			leader.Publish(0, TrimmedKeys)
			leader.Configure(CompactNow)
			c.eventually("the leader has only parcels", func() bool {
				return leader.Read(1<<40).Extent.Dense > TrimmedKeys+10 && segments(first) == 0
			})
			c.start(id)
			c.eventually("the follower has only parcels", func() bool { return segments(id) == 0 })
		})
	}
}

// startLagging returns a cluster in which prepare has run, with a follower that then receives nothing more.
func startLagging(t *testing.T, prepare func(TrimmedTopic)) (
	c *trio, id replica.NodeID, leader, follower TrimmedTopic,
) {
	c = newTrio(t, func(o *NodeOptions) {
		o.Lease, o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = steadyLease, 30*time.Millisecond, 64<<10
	})
	first := c.leader()
	leader, id = TrimmedTopic{T: t, Engine: c.nodes[first].Engine()}, first%3+1
	c.waitStanding(id, replica.Voter)
	c.waitStanding(id%3+1, replica.Voter)
	prepare(leader)
	NewPeer(t, leader.Engine).Declare("marker", 1)
	follower = TrimmedTopic{T: t, Engine: c.nodes[id].Engine()}
	c.eventually("the follower has stored everything", func() bool {
		s, err := follower.Engine.Stats(t.Context(), coord.Query{Topics: true, Topic: "marker"})
		return err == nil && len(s.Coord.Topics) == 1 && follower.SegmentBytes() > TrimmedKeys*500
	})
	c.m.isolate(id, true)
	return c, id, leader, follower
}

func TestTrims_ARelievedFollowerKeepsWhatItHasNoParcelsFor(t *testing.T) {
	t.Parallel()
	c, id, leader, follower := startLagging(t, func(x TrimmedTopic) {
		x.Configure(CompactLater)
		x.Publish(0, 2*TrimmedKeys)
	})
	leader.Configure(CompactNow)
	leader.AwaitCompacted(2 * TrimmedKeys)
	NewPeer(t, leader.Engine).PurgeBefore(TrimmedKeys + 1)
	follower.Relieve(leader)
	c.eventually("the purge frees the follower", func() bool { return follower.SegmentBytes() < TrimmedKeys*750 })
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[id-1:id], 0 }
	c.start(id)
	alone := TrimmedTopic{T: t, Engine: c.nodes[c.leader()].Engine()}
	NewPeer(t, alone.Engine).PurgeBefore(TrimmedKeys + 1)
	alone.WantKeys(TrimmedKeys)
}

func TestTrims_APurgeFreesTheParcelsOfARelievedFollower(t *testing.T) {
	t.Parallel()
	c, _, leader, follower := startLagging(t, func(x TrimmedTopic) {
		x.Configure(CompactNow)
		x.Publish(0, TrimmedKeys)
		x.AwaitCompacted(TrimmedKeys)
	})
	NewPeer(t, leader.Engine).PurgeBefore(protocol.PurgeAll)
	c.eventually("the follower has no segments", func() bool {
		follower.Relieve(leader)
		return follower.SegmentBytes() == 0
	})
}

func TestTrims_ARelievedFollowerKeepsADelayedMessage(t *testing.T) {
	t.Parallel()
	const retention = `{"retention_bytes":1}`
	delay := func(x TrimmedTopic) {
		p := NewPeer(t, x.Engine)
		req := p.Send(DelayedPub(1, "later", MonthMs))
		Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
		x.Publish(0, TrimmedKeys)
	}
	c, _, leader, follower := startLagging(t, func(x TrimmedTopic) {
		x.Configure(retention)
		delay(x)
		await.True(t, "the first one is copied", func() bool {
			return x.SegmentBytes() > 0 && TimerStored(t, x.Engine, "t") == 1
		})
		x.Configure(`{}`)
		x.Publish(0, 2*TrimmedKeys)
		delay(x)
	})
	c.eventually("all is written", func() bool { return follower.SegmentBytes() > 3*TrimmedKeys*500 })
	leader.Configure(retention)
	c.eventually("the second one is copied", func() bool {
		return leader.SegmentBytes() < TrimmedKeys*400 && TimerStored(t, leader.Engine, "t") == 2
	})
	follower.Relieve(leader)
	c.eventually("what lies between them is removed", func() bool { return follower.SegmentBytes() < TrimmedKeys*800 })
	done := make(chan struct{})
	const second = 3*TrimmedKeys + 2
	r := &wal.ReadRequest{Stream: wal.StreamID{Kind: wal.Messages, Topic: 1}, From: second, MaxBytes: 1}
	r.Done = func(*wal.ReadRequest) { close(done) }
	ShardOf(follower.Engine, 1, 0).Read(r)
	if <-done; r.Chunk == nil || r.Chunk.First != second {
		t.Fatalf("the follower has lost message %d: it begins at %d, error %v", second, r.Oldest, r.Err)
	}
	r.Chunk.Release()
}
