package cluster

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

const largeMessageBytes = 200_000

func TestNode_LargeMessagesAreRepairedIfEachBlockIsIntactSomewhere(t *testing.T) {
	t.Parallel()
	const messages, start, middle, end = 8, 100, largeMessageBytes / 2, largeMessageBytes - 100
	type place struct{ message, offset int }
	for name, d := range map[string]struct {
		damage  map[replica.NodeID][]place
		restart bool
	}{
		"both neighbors of a message": {damage: map[replica.NodeID][]place{
			1: {{5, start}}, 2: {{3, end}}, 3: {{3, end}, {5, start}},
		}},
		"alternating between the node and its sources": {damage: map[replica.NodeID][]place{
			1: {{3, middle}, {7, middle}}, 2: {{3, middle}, {7, middle}}, 3: {{1, middle}, {5, middle}},
		}},
		"one message on every node": {restart: true, damage: map[replica.NodeID][]place{
			1: {{4, start}}, 2: {{4, start}}, 3: {{4, middle}, {4, end}},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			said := &enginetest.LogLines{}
			c := newTrio(t, func(o *NodeOptions) {
				o.Engine.Shards, o.Engine.SegmentMaxBytes = 1, 8<<20
				o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil))
			})
			topic := c.declare("orders", 1).TopicID
			c.commitAll(topic, 1, messages, largeMessageBytes)
			for id := range c.dirs {
				c.awaitInSync("before", id)
			}
			for id := range c.dirs {
				c.stop(id)
			}
			for id, places := range d.damage {
				for _, p := range places {
					c.corruptValue(id, numbered(topic, p.message, largeMessageBytes).Value[:64], p.offset)
				}
			}
			c.reportDamage(3)
			for id := range replica.NodeID(3) {
				c.start(id + 1)
			}
			c.eventually("the source stops at its damage", func() bool {
				return said.Has("catchup.source_damaged") && said.Has("storage.segments_kept")
			})
			if d.restart {
				c.stop(3)
				c.start(3)
			}
			c.eventually("the repair ends", func() bool { return said.Has("caught up in bulk", "node=3") })
			attempt := 0
			c.eventually("a group gets everything", func() bool {
				attempt++
				return c.tryAckAll(fmt.Sprint("g", attempt), topic, messages)
			})
			for id := range c.dirs {
				c.awaitInSync("afterwards", id)
				c.eventually("no file is kept", func() bool { return len(c.topicFiles(id, "kept-*")) == 0 })
			}
		})
	}
}
