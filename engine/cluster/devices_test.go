package cluster

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_AFullDeviceStopsOnlyItsOwnShard(t *testing.T) {
	t.Parallel()
	devices := map[replica.NodeID]*enginetest.SecondDevice{1: enginetest.NewSecondDevice(t), 2: enginetest.NewSecondDevice(t), 3: enginetest.NewSecondDevice(t)}
	c := newTrio(t, func(o *NodeOptions) {
		o.Lease = steadyLease
		devices[o.Self].Attach(t, &o.Engine)
	})
	c.declare("a", 1)
	c.declare("b", 1)
	leader := c.leader()
	e := c.nodes[leader].Engine()
	a, b := followers(leader)
	c.waitStanding(a, replica.Voter)
	c.waitStanding(b, replica.Voter)
	devices[a].SetFull(true)
	devices[b].SetFull(true)
	c.awaitFullDisks(leader, min(a, b), max(a, b))
	c.eventually("health names the shard", func() bool {
		return strings.HasSuffix(e.Health().Restriction, "for shard 1")
	})
	enginetest.WantOnlySecondDeviceFull(t, e, "the directory shard-1 of these nodes")

	devices[leader].SetFull(true)
	c.awaitAllDisksFull(leader)
	enginetest.WantOnlySecondDeviceFull(t, e, e.Control().Options.ShardDir(1))

	c.stop(leader)
	c.commit(protocol.Pub{TopicID: 2, Value: []byte("after a failover")})
	devices[a].SetFull(false)
	devices[b].SetFull(false)
	c.commit(protocol.Pub{TopicID: 1, Value: []byte("resumed")})
}
