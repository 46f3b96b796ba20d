package cluster

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_OneDelayedJobDoesNotKeepAllDisksFull(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t, func(o *NodeOptions) {
		o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = 30*time.Millisecond, 64<<10
	})
	leader := c.leader()
	x := enginetest.TrimmedTopic{T: t, Engine: c.nodes[leader].Engine()}
	x.Configure(`{}`)
	x.Delay(1)
	x.Publish(0, enginetest.TrimmedKeys)
	for _, n := range c.nodes {
		node := enginetest.TrimmedTopic{T: t, Engine: n.Engine()}
		c.eventually("all is written", func() bool { return node.SegmentBytes() > enginetest.TrimmedKeys*500 })
	}
	for _, disk := range f {
		disk.NearlyFull(true)
	}
	c.awaitAllDisksFull(leader)
	x.Configure(enginetest.KeepNewestSegment)
	c.eventually("only the job and the newest segment are kept", func() bool {
		return x.SegmentBytes() < enginetest.TrimmedKeys*250 && enginetest.TimerStored(t, x.Engine, "t") == 1
	})
}

func TestTrims_AFollowerThatContinuesAloneReportsTheJobsThatItRemovedEarly(t *testing.T) {
	t.Parallel()
	c, id, leader, follower := startLagging(t, func(x enginetest.TrimmedTopic) {
		x.Configure(enginetest.KeepNewestSegment)
		x.Delay(1)
		x.Publish(0, enginetest.TrimmedKeys)
		await.True(t, "the job is moved", func() bool {
			return x.SegmentBytes() > 0 && enginetest.TimerStored(t, x.Engine, "t") == 1 && x.Read(1<<40).Extent.Dense > 1
		})
		x.Configure(`{}`)
		x.Publish(0, 2*enginetest.TrimmedKeys)
	})
	const timerTopic, purgedBefore = "2", 2 * enginetest.TrimmedKeys
	hasParcel := func() bool {
		return follower.SegmentBytes() > 0 &&
			enginetest.FirstSegmentExists(t, follower.Engine.Control().Options.ShardDir(enginetest.ShardIndex(follower.Engine, 1, 0)), timerTopic)
	}
	c.eventually("the follower has the parcel", hasParcel)
	enginetest.NewPeer(t, leader.Engine).PurgeBefore(purgedBefore)
	c.eventually("the follower removes the parcel", func() bool {
		follower.Relieve(leader)
		return !hasParcel()
	})
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[id-1:id], 0 }
	c.start(id)
	alone := c.nodes[c.leader()].Engine()
	if got, want := alone.Losses(), []coord.Loss{{Topic: "t", Before: 2}}; !slices.Equal(got, want) {
		t.Fatalf("the report is %v, want %v", got, want)
	}
	enginetest.NewPeer(t, alone).Subscribe("g", 1).Next() // the later messages are served
	enginetest.NewPeer(t, alone).PurgeBefore(purgedBefore)
	if got := alone.Losses(); len(got) > 0 {
		t.Errorf("after the purge: %v", got)
	}
}

func TestNode_AReplacedNodeDeliversFromTheTimerStore(t *testing.T) {
	t.Parallel()
	clock := enginetest.ClockAhead(0)
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Clock, o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = clock, 20*time.Millisecond, 256<<10
	})
	topic := c.declare("t", 1).TopicID
	delayed := numbered(topic, 1, 100)
	delayed.Flags, delayed.DelayMs = delayed.Flags|protocol.PubFlagDelay, enginetest.MonthMs
	c.commit(delayed)
	c.commitAll(topic, 2, 1000, 1000)
	c.eventually("the delayed message is copied", func() bool {
		n := c.nodes[c.leader()]
		_, err := newNodePeer(t, n).ask(protocol.OpDeclare, enginetest.SettingsFrame("t", `{"retention_bytes":1}`))
		time.Sleep(100 * time.Millisecond)
		return err == nil && enginetest.TimerStored(t, n.Engine(), "t") == 1
	})
	for _, n := range c.nodes {
		c.eventually("QUERY says that it leaves out the timer store", func() bool {
			var r protocol.QueryResult
			q := protocol.Query{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Term: []byte("absent")}
			b, err := newNodePeer(t, n).ask(protocol.OpQuery, q.AppendFrame(nil))
			return err == nil && r.Decode(b) == nil && r.Flags&protocol.QueryFlagTimerStore != 0
		})
	}
	if _, err := c.pullerOf(c.nodes[c.leader()], "keeper", topic); err != nil { // it never reads, so the message stays when it is due
		t.Fatal(err)
	}
	for id := range c.dirs {
		c.stop(id)
	}
	clock = enginetest.ClockAhead(31 * 24 * time.Hour)
	for id := range c.dirs {
		c.start(id)
	}
	replaced, other := followers(c.leader())
	c.waitStanding(other, replica.Voter)
	c.stop(replaced)
	if err := os.RemoveAll(c.dirs[replaced]); err != nil {
		t.Fatal(err)
	}
	c.start(replaced)
	c.waitStanding(replaced, replica.Voter)
	c.takeOver(replaced)
	var p *puller
	c.eventually("the delayed message is delivered", func() bool {
		if p == nil {
			if joined, err := c.pullerOf(c.nodes[replaced], "g", topic); err == nil {
				p = joined
			}
			return false
		}
		got, _ := p.pull(100)
		for _, m := range got {
			if m.Sequence == 1 {
				return string(m.Value) == string(delayed.Value)
			}
		}
		return false
	})
}
