package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

func TestAlone_AnUnknownTopicKeepsItsIDAndItsMessages(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := newTrio(t, func(o *NodeOptions) { o.Lease, o.Engine.Shards = steadyLease, 2 })
	id := c.leader()
	c.waitStanding(id, replica.Voter)
	c.eventually("the feature level is committed", func() bool { return c.nodes[id].View().Writable })
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank, o.Engine.Shards = o.Nodes[id-1:id], 0, 2 }
	start := func() enginetest.TrimmedTopic {
		c.start(id)
		return enginetest.TrimmedTopic{T: t, Engine: c.nodes[c.leader()].Engine()}
	}
	saved := t.TempDir()
	must(os.CopyFS(saved, os.DirFS(c.dirs[id])))
	x := start()
	x.Configure(`{}`)
	x.Publish(0, 10)
	c.stop(id)
	for _, dir := range []string{"journal", "ledger", "metadata"} { // shard 0 goes back to before the topic
		must(os.RemoveAll(filepath.Join(c.dirs[id], dir)))
		must(os.Rename(filepath.Join(saved, dir), filepath.Join(c.dirs[id], dir)))
	}
	enginetest.RemoveStamps(t, c.dirs[id]) // an operator accepts the mixture
	for range 2 {
		x = start()
		p := enginetest.NewPeer(t, x.Engine)
		if fresh, old := p.Declare("new", 1), p.Declare("recovered-1", 1); fresh.TopicID != 2 || old.TopicID != 1 {
			t.Fatalf("the new topic is %+v, and the recovered one %+v", fresh, old)
		}
		x.WantKeys(10)
		c.stop(id)
	}
}
