package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_TopicSizesIncludeTheHiddenTopicsOnEveryNode(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = 20*time.Millisecond, 256<<10
	})
	const count, size = 16, 200 << 10
	large, small := c.declare("large", 1).TopicID, c.declare("small", 1).TopicID
	delayed := c.declare("delayed", 1).TopicID
	for topic, settings := range map[string]string{
		"large": `{"compact":true}`, "small": `{"compact":true}`, "delayed": `{"retention_bytes":1}`,
	} {
		c.eventually("the settings are accepted", func() bool {
			_, err := newNodePeer(t, c.nodes[c.leader()]).ask(protocol.OpDeclare, enginetest.SettingsFrame(topic, settings))
			return err == nil
		})
	}
	for i := range 3 * count {
		c.commit(protocol.Pub{TopicID: large, Key: fmt.Append(nil, i%count), Value: make([]byte, size)})
		c.commit(protocol.Pub{TopicID: small, Key: []byte("one"), Value: make([]byte, size/4)})
	}
	for range count {
		c.commit(enginetest.DelayedPub(delayed, string(make([]byte, size)), enginetest.MonthMs))
	}
	for id, n := range c.nodes {
		var got map[string]coord.TopicStats
		c.eventually(fmt.Sprint("the sizes add up to the files of node ", id), func() bool {
			enginetest.SweepAll(n.Engine())
			got = enginetest.MeasuredTopics(t, n.Engine())
			sum := got["large"].DiskBytes + got["small"].DiskBytes + got["delayed"].DiskBytes
			return enginetest.NearlyEqual(sum, enginetest.TopicFileBytes(c.dirs[id], "*")) && len(got["delayed"].Parcels) > 0 &&
				got["large"].Messages < 3*count && got["small"].Messages < count
		})
		for _, name := range []string{"large", "delayed"} {
			if topic := got[name]; topic.Messages < count || topic.DiskBytes < count*size {
				t.Errorf("node %d: %s has %d messages in %d bytes", id, name, topic.Messages, topic.DiskBytes)
			}
		}
		if got["delayed"].Messages != count || got["small"].DiskBytes > got["large"].DiskBytes/2 {
			t.Errorf("node %d: %+v", id, got)
		}
	}
}
