package cluster

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestAlone_AReusedIDHoldsOnlyItsOwnMessages(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Lease, o.Engine.Shards, o.Engine.TopicIDs = steadyLease, 2, 2 })
	id := c.leader()
	c.waitStanding(id, replica.Voter)
	connect := func() *enginetest.Peer {
		leader := c.nodes[c.leader()]
		c.eventually("the leader is writable", func() bool { return leader.View().Writable })
		return enginetest.NewPeer(t, leader.Engine())
	}
	connect().FillNew("old", 5)
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) {
		o.Nodes, o.Rank, o.Engine.Shards, o.Engine.TopicIDs = o.Nodes[id-1:id], 0, 2, 2
	}
	shard, saved := filepath.Join(c.dirs[id], "shard-1"), filepath.Join(t.TempDir(), "shard-1")
	enginetest.CopyTree(t, shard, saved)

	c.start(id)
	p := connect()
	p.FillNew("other", 1)
	p.RemoveTopic("old")
	if topic := p.FillNew("new", 1); topic != 1 {
		t.Fatalf("the new topic has id %d", topic)
	}
	c.stop(id)
	checkTopic := func(messages uint64) {
		t.Helper()
		c.start(id)
		defer c.stop(id)
		p := connect()
		req := p.Send(protocol.Pub{TopicID: 1, Value: []byte("new")})
		enginetest.Flush(p.Ingress)
		if res, err := p.Result(req); err != nil || res.Sequence != messages+1 {
			t.Fatalf("publish after %d messages: %+v, %v", messages, res, err)
		}
		r := p.Subscribe(fmt.Sprint("g", messages), 1)
		for seq := uint64(1); seq <= messages+1; seq++ {
			if m := r.Next(); m.Sequence != seq || string(m.Value) != "new" {
				t.Fatalf("the new topic has %q at %d", m.Value, m.Sequence)
			}
		}
	}

	// A journal that has lost its table of incarnations keeps the new topic's messages.
	enginetest.RemoveAll(t, filepath.Join(shard, "journal", "1", "dedup.mmdd"))
	checkTopic(1)

	// A journal that ends before the deletion gives up the old topic's.
	enginetest.RemoveAll(t, shard)
	enginetest.CopyTree(t, saved, shard)
	enginetest.RemoveStamps(t, c.dirs[id]) // an operator accepts the mixture
	checkTopic(0)
	checkTopic(1)
}
