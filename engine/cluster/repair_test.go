package cluster

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/ring"
)

// corruptMessage damages a numbered message in a node's segments beyond single-bit correction.
func (c *trio) corruptMessage(id replica.NodeID, topic uint16, n int) {
	c.t.Helper()
	c.corruptValue(id, numbered(topic, n, 1000).Value, 100)
}

// corruptValue overwrites three bytes of the message that begins with value, at an offset in that message.
func (c *trio) corruptValue(id replica.NodeID, value []byte, offset int) {
	c.t.Helper()
	for _, path := range c.topicFiles(id, "*/*.mqs") {
		b, err := os.ReadFile(path)
		if err != nil {
			c.t.Fatal(err)
		}
		if at := bytes.Index(b, value); at >= 0 {
			for i := range 3 {
				damage(c.t, path, func([]byte) int { return at + offset + i })
			}
			return
		}
	}
	c.t.Fatalf("node %d has no message %.32q", id, value)
}

// reportDamage quarantines the only partition of a stopped node, as a scrub would have.
func (c *trio) reportDamage(id replica.NodeID) {
	c.t.Helper()
	report := filepath.Join(filepath.Dir(c.topicFiles(id, "*/*.mqs")[0]), "quarantine-1.json")
	if err := os.WriteFile(report, []byte(`{"cause":"a scrub","end_known":true}`), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// topicFiles returns the files that match a pattern in the directories of a node's topics.
func (c *trio) topicFiles(id replica.NodeID, pattern string) (files []string) {
	c.t.Helper()
	for _, shard := range []string{".", "shard-*"} {
		found, err := filepath.Glob(filepath.Join(c.dirs[id], shard, "topics", "*", pattern))
		if err != nil {
			c.t.Fatal(err)
		}
		files = append(files, found...)
	}
	return files
}

// The first node to find its damage has the only intact copy of another message.
func TestNode_DamageOnEveryNodeIsRepairedIfEachMessageIsIntactSomewhere(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]struct {
		messages, first, others, shards int
		restart, allKnow                bool
	}{
		"in one segment, with a restart":  {messages: 500, first: 150, others: 350, shards: 2, restart: true},
		"all know of it at once":          {messages: 500, first: 150, others: 350, shards: 1, allKnow: true},
		"the others lack the first block": {messages: 500, first: 350, others: 10, shards: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			said := &enginetest.LogLines{}
			c := newTrio(t, func(o *NodeOptions) {
				o.Engine.Shards, o.Engine.Logger = d.shards, slog.New(slog.NewTextHandler(said, nil))
			})
			topic := c.declare("orders", 1).TopicID
			c.commitAll(topic, 1, d.messages, 1000)
			for id := range c.dirs {
				c.awaitInSync("before", id)
			}
			for id := range c.dirs {
				c.stop(id)
			}
			const first = 3
			c.corruptMessage(first, topic, d.first)
			c.corruptMessage(1, topic, d.others)
			c.corruptMessage(2, topic, d.others)
			for id := range replica.NodeID(3) {
				if id+1 == first || d.allKnow {
					c.reportDamage(id + 1)
				}
				c.start(id + 1)
			}
			c.eventually("the source stops at its damage", func() bool {
				// A leader that finds its damage may transfer the leadership before its sender reports the failed read.
				stopped := said.Has("catchup.source_damaged") || said.Has("cluster.damaged_leader_transfer")
				// If all nodes repair at once, the elections decide whether a source reaches its damage.
				return (d.allKnow || stopped) && said.Has("storage.segments_kept")
			})
			if d.restart {
				c.stop(first)
				c.start(first)
			}
			c.eventually("the repair ends", func() bool {
				return said.Has("caught up in bulk", fmt.Sprint("node=", first))
			})
			attempt := 0
			c.eventually("a group gets everything", func() bool {
				attempt++
				return c.tryAckAll(fmt.Sprint("g", attempt), topic, d.messages)
			})
			for id := range c.dirs {
				c.awaitInSync("afterwards", id)
				c.eventually("no file is kept", func() bool { return len(c.topicFiles(id, "kept-*")) == 0 })
			}
		})
	}
}

// segmentBytes returns the space that the segments under dir take. Files may come and go meanwhile.
func segmentBytes(dir string) (total int64) {
	var seen []fs.FileInfo
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		linked := func(other fs.FileInfo) bool { return os.SameFile(info, other) }
		if err == nil && filepath.Ext(path) == ".mqs" && !slices.ContainsFunc(seen, linked) {
			seen, total = append(seen, info), total+info.Size()
		}
		return nil
	})
	return total
}

func TestNode_ARepairNeedsNoSpaceForASecondCopy(t *testing.T) {
	t.Parallel()
	const messages, messageBytes, reserve, spare = 384, 64 << 10, 4 << 20, 16 << 20
	disk := &enginetest.Faults{}
	c := newTrio(t, func(o *NodeOptions) {
		if o.Self == 3 {
			o.Engine.OpenDevice, o.Engine.SpaceReserve = disk.DeviceOpener(t), reserve
		}
	})
	c.commitAll(c.declare("orders", 1).TopicID, 1, messages, messageBytes)
	c.awaitInSync("before", 3)
	dir := c.dirs[3]
	disk.Set(func(op *ring.Op) error {
		if op.Kind == ring.StatFS {
			disk.Free.Store(max(messages*messageBytes+spare-segmentBytes(dir), 1))
		}
		return nil
	})
	c.stop(3)
	segments := c.topicFiles(3, "*/*.mqs")
	truncate(t, segments[len(segments)-1])
	c.start(3)
	c.awaitInSync("after damage to a segment", 3)

	c.stop(3)
	enginetest.RemoveAll(t, filepath.Join(dir, "journal"))
	c.start(3)
	c.awaitInSync("after the loss of the journal", 3)
}
