package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/shard"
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
			leader, id := trimmedTopic{t, c.nodes[first].Engine()}, first%3+1
			c.waitStanding(id, replica.Voter)
			c.waitStanding(id%3+1, replica.Voter)
			leader.configure(compactLater)
			leader.publish(0, 10)
			segments := func(id replica.NodeID) int {
				if e := c.nodes[id].Engine(); e != nil {
					shard.Hooks(e.shardOf(1, 0)).RequestSweep()
				}
				return len(c.topicFiles(id, "../1/0/*.mqs")) + len(c.topicFiles(id, "kept-*"))
			}
			c.eventually("the follower has a segment", func() bool { return segments(id) > 0 })
			c.stop(id)
			leader.publish(0, trimmedKeys)
			leader.configure(compactNow)
			c.eventually("the leader has only parcels", func() bool {
				return leader.read(1<<40).Extent.Dense > trimmedKeys+10 && segments(first) == 0
			})
			c.start(id)
			c.eventually("the follower has only parcels", func() bool { return segments(id) == 0 })
		})
	}
}
