package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestNode_CompactsOnFullDisksAndRepairsADamagedParcel(t *testing.T) {
	t.Parallel()
	const keys = 5
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Shards, o.Engine.OpenDevice, o.Engine.RetentionEvery = 1, f[o.Self].DeviceOpener(t), 30*time.Millisecond
	})
	topic := c.declare("a", 1).TopicID
	for i := range 4 * keys {
		m := numbered(topic, i+1, 0)
		m.Key, m.Value = fmt.Append(nil, i%keys), enginetest.NamedValue("a", i%keys)
		c.commit(m)
	}
	for id := range c.nodes {
		f[id].Free.Store(engine.DefaultSpaceReserveBytes - 1)
	}
	c.eventually("all disks are full", func() bool {
		for _, n := range c.nodes {
			if e := n.Engine(); e != nil {
				shard.Hooks(e.Control().Shards[0]).RequestSweep() // an idle store with ample space does not look it up again
			}
		}
		st := c.nodes[c.leader()].Status()
		return len(st.FullDisks.List()) == len(c.nodes)
	})
	var hurt replica.NodeID
	var e *engine.Engine
	c.eventually("the topic is compacted", func() bool {
		hurt = c.leader()
		e = c.nodes[hurt].Engine()
		s := enginetest.CompactionStats(t, e, "a")
		if !s.Active {
			_, _ = newNodePeer(t, c.nodes[hurt]).ask(protocol.OpDeclare, enginetest.SettingsFrame("a", enginetest.CompactEagerly))
		}
		return s.Survivors == keys
	})
	for id := range c.nodes {
		f[id].Free.Store(0)
	}

	dir := enginetest.HiddenDir(e, port.CompactedTopic)
	c.stop(hurt)
	if !enginetest.EditSegments(t, dir, enginetest.NamedValue("a", 0), enginetest.CutAtValue) {
		t.Fatal("no segment has the parcel")
	}
	c.leader(hurt)
	c.start(hurt)
	c.eventually("the parcel is repaired", func() bool {
		files, _ := filepath.Glob(filepath.Join(dir, "*.mqs"))
		repaired := slices.ContainsFunc(files, func(path string) bool {
			b, _ := os.ReadFile(path) // it may be replaced just now
			return bytes.Contains(b, enginetest.NamedValue("a", 0))
		})
		e := c.nodes[hurt].Engine()
		if !repaired || e == nil {
			return false
		}
		s, err := e.Stats(t.Context(), coord.Query{})
		return err == nil && len(s.Quarantined) == 0 && c.nodes[hurt].Status().Standing == replica.Voter
	})
}
