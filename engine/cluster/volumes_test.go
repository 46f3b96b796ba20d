package cluster

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/volume"
)

func TestVolumes_ANodeRefusesWrongDirectoriesAndResyncsAMissingOne(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Engine.Shards, o.Engine.JournalFileBytes = 2, engine.MinJournalFileBytes })
	c.commitAll(c.declare("orders", 1).TopicID, 1, 20, 100)
	for id := range c.dirs {
		c.awaitInSync("before", id)
	}
	c.stop(2)
	c.stop(3)
	root, device := c.dirs[3], t.TempDir()
	shard := volume.Dir(root, 1)
	refused := func(a, b string) {
		t.Helper()
		enginetest.ExchangeShardDirs(t, a, b)
		enginetest.WantRefusal(t, root, func() error { _, err := c.open(3); return err }, root, shard)
		enginetest.ExchangeShardDirs(t, a, b)
	}
	refused(root, shard)
	refused(root, device)
	refused(root, c.dirs[2])
	refused(shard, volume.Dir(c.dirs[2], 1))

	enginetest.ExchangeShardDirs(t, shard, device)
	c.start(2)
	c.start(3)
	c.waitStanding(3, replica.Voter)
	c.awaitInSync("after the resync", 3)
	c.stop(3)
	refused(shard, device)
}
