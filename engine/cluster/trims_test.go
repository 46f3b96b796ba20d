package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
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
			leader, id := enginetest.TrimmedTopic{T: t, Engine: c.nodes[first].Engine()}, first%3+1
			c.waitStanding(id, replica.Voter)
			c.waitStanding(id%3+1, replica.Voter)
			leader.Configure(enginetest.CompactLater)
			leader.Publish(0, 10)
			segments := func(id replica.NodeID) int {
				if e := c.nodes[id].Engine(); e != nil {
					shard.Hooks(enginetest.ShardOf(e, 1, 0)).RequestSweep()
				}
				return len(c.topicFiles(id, "../1/0/*.mqs")) + len(c.topicFiles(id, "kept-*"))
			}
			c.eventually("the follower has a segment", func() bool { return segments(id) > 0 })
			c.stop(id)
			leader.Publish(0, enginetest.TrimmedKeys)
			leader.Configure(enginetest.CompactNow)
			c.eventually("the leader has only parcels", func() bool {
				return leader.Read(1<<40).Extent.Dense > enginetest.TrimmedKeys+10 && segments(first) == 0
			})
			c.start(id)
			c.eventually("the follower has only parcels", func() bool { return segments(id) == 0 })
		})
	}
}

// startLagging returns a cluster in which prepare has run, with a follower that then receives nothing more.
func startLagging(t *testing.T, prepare func(enginetest.TrimmedTopic)) (
	c *trio, id replica.NodeID, leader, follower enginetest.TrimmedTopic,
) {
	c = newTrio(t, func(o *NodeOptions) {
		o.Lease, o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = steadyLease, 30*time.Millisecond, 64<<10
	})
	first := c.leader()
	leader, id = enginetest.TrimmedTopic{T: t, Engine: c.nodes[first].Engine()}, first%3+1
	c.waitStanding(id, replica.Voter)
	c.waitStanding(id%3+1, replica.Voter)
	prepare(leader)
	enginetest.NewPeer(t, leader.Engine).Declare("marker", 1)
	follower = enginetest.TrimmedTopic{T: t, Engine: c.nodes[id].Engine()}
	c.eventually("the follower has stored everything", func() bool {
		s, err := follower.Engine.Stats(t.Context(), coord.Query{Topics: true, Topic: "marker"})
		return err == nil && len(s.Coord.Topics) == 1 && follower.SegmentBytes() > enginetest.TrimmedKeys*500
	})
	c.m.isolate(id, true)
	return c, id, leader, follower
}

func TestTrims_ARelievedFollowerKeepsWhatItHasNoParcelsFor(t *testing.T) {
	t.Parallel()
	c, id, leader, follower := startLagging(t, func(x enginetest.TrimmedTopic) {
		x.Configure(enginetest.CompactLater)
		x.Publish(0, 2*enginetest.TrimmedKeys)
	})
	leader.Configure(enginetest.CompactNow)
	leader.AwaitCompacted(2 * enginetest.TrimmedKeys)
	enginetest.NewPeer(t, leader.Engine).PurgeBefore(enginetest.TrimmedKeys + 1)
	follower.Relieve(leader)
	c.eventually("the purge frees the follower", func() bool { return follower.SegmentBytes() < enginetest.TrimmedKeys*750 })
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[id-1:id], 0 }
	c.start(id)
	alone := enginetest.TrimmedTopic{T: t, Engine: c.nodes[c.leader()].Engine()}
	enginetest.NewPeer(t, alone.Engine).PurgeBefore(enginetest.TrimmedKeys + 1)
	alone.WantKeys(enginetest.TrimmedKeys)
}

func TestTrims_APurgeFreesTheParcelsOfARelievedFollower(t *testing.T) {
	t.Parallel()
	c, _, leader, follower := startLagging(t, func(x enginetest.TrimmedTopic) {
		x.Configure(enginetest.CompactNow)
		x.Publish(0, enginetest.TrimmedKeys)
		x.AwaitCompacted(enginetest.TrimmedKeys)
	})
	enginetest.NewPeer(t, leader.Engine).PurgeBefore(protocol.PurgeAll)
	c.eventually("the follower has no segments", func() bool {
		follower.Relieve(leader)
		return follower.SegmentBytes() == 0
	})
}

func TestTrims_ARelievedFollowerKeepsADelayedMessage(t *testing.T) {
	t.Parallel()
	const retention = `{"retention_bytes":1}`
	delay := func(x enginetest.TrimmedTopic) {
		p := enginetest.NewPeer(t, x.Engine)
		req := p.Send(enginetest.DelayedPub(1, "later", enginetest.MonthMs))
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
		x.Publish(0, enginetest.TrimmedKeys)
	}
	c, _, leader, follower := startLagging(t, func(x enginetest.TrimmedTopic) {
		x.Configure(retention)
		delay(x)
		await.True(t, "the first one is copied", func() bool {
			return x.SegmentBytes() > 0 && enginetest.TimerStored(t, x.Engine, "t") == 1
		})
		x.Configure(`{}`)
		x.Publish(0, 2*enginetest.TrimmedKeys)
		delay(x)
	})
	c.eventually("all is written", func() bool { return follower.SegmentBytes() > 3*enginetest.TrimmedKeys*500 })
	leader.Configure(retention)
	c.eventually("the second one is copied", func() bool {
		return leader.SegmentBytes() < enginetest.TrimmedKeys*400 && enginetest.TimerStored(t, leader.Engine, "t") == 2
	})
	follower.Relieve(leader)
	c.eventually("what lies between them is removed", func() bool { return follower.SegmentBytes() < enginetest.TrimmedKeys*800 })
	done := make(chan struct{})
	const second = 3*enginetest.TrimmedKeys + 2
	r := &wal.ReadRequest{Stream: wal.StreamID{Kind: wal.Messages, Topic: 1}, From: second, MaxBytes: 1}
	r.Done = func(*wal.ReadRequest) { close(done) }
	enginetest.ShardOf(follower.Engine, 1, 0).Read(r)
	if <-done; r.Chunk == nil || r.Chunk.First != second {
		t.Fatalf("the follower has lost message %d: it begins at %d, error %v", second, r.Oldest, r.Err)
	}
	r.Chunk.Release()
}
