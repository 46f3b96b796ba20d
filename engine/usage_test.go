package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// measured returns the statistics of the topics, by name.
func measured(t *testing.T, e *Engine) map[string]coord.TopicStats {
	t.Helper()
	s, err := e.Stats(t.Context(), coord.Query{Topics: true})
	if err != nil {
		t.Fatal(err)
	}
	e.MeasureTopics(t.Context(), s.Coord.Topics)
	topics := map[string]coord.TopicStats{}
	for _, topic := range s.Coord.Topics {
		topics[topic.Name] = topic
	}
	return topics
}

// filesOf returns the size of the files in all shards of the topics whose id matches a pattern.
func filesOf(dir string, id any) (bytes uint64) {
	for _, shard := range []string{"", "shard-*"} {
		files, _ := filepath.Glob(filepath.Join(dir, shard, "topics", fmt.Sprint(id), "*", "*"))
		for _, f := range files {
			if info, err := os.Stat(f); err == nil {
				bytes += uint64(info.Size())
			}
		}
	}
	return bytes
}

// nearly allows for 1%, and for the padding and the checkpoints of a few partitions.
func nearly(got, want uint64) bool { return max(got, want)-min(got, want) <= want/100+24<<10 }

func sweepAll(e *Engine) {
	for _, s := range e.shards {
		shard.Hooks(s).RequestSweep()
	}
	time.Sleep(20 * time.Millisecond)
}

func TestEngine_TopicSizesMatchTheirFiles(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.SegmentMaxBytes, o.RetentionEvery = 2, 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	set := func(topic, settings string) {
		await.True(t, "the settings are accepted", func() bool {
			_, err := p.c.answer(t, p.post(settingsFrame(topic, settings)))
			return err == nil
		})
	}
	fill := func(topic string, partitions uint16, count, size int) {
		id := p.declare(topic, partitions).TopicID
		var sent []uint64
		for i := range count {
			m := protocol.Pub{TopicID: id, Partition: uint16(i) % partitions, Key: fmt.Append(nil, i)}
			m.Value = make([]byte, size)
			if sent = append(sent, p.send(m)); len(sent) < 500 {
				continue
			}
			flush(p.in)
			for _, req := range sent[len(sent)-int(partitions):] { // each partition's last: shards commit independently
				if _, err := p.result(req); err != nil {
					t.Fatal(err)
				}
			}
			sent = sent[:0]
		}
	}
	matches := func(when string, counts map[string]uint64) {
		t.Helper()
		await.True(t, "the sizes match "+when, func() bool {
			sweepAll(e)
			for _, topic := range measured(t, e) {
				if !nearly(topic.DiskBytes, filesOf(o.DataDir, topic.ID)) {
					return false
				}
			}
			return true
		})
		for name, count := range counts {
			if got := measured(t, e)[name].Messages; got != count {
				t.Errorf("%s, %s has %d messages, want %d", when, name, got, count)
			}
		}
	}
	p.declare("empty", 4)
	p.declare("indexed", 1)
	set("indexed", `{"index":true}`)
	fill("indexed", 1, 20_000, 1) // its key index is a large part of it
	fill("large", 3, 3000, 1000)
	if got := measured(t, e); got["large"].DiskBytes < 3000*1000 || got["empty"].DiskBytes != 0 {
		t.Errorf("before writeback: %+v", got)
	}
	counts := map[string]uint64{"empty": 0, "indexed": 20_000, "large": 3000}
	matches("after writeback", counts)

	mustClose(t, e)
	o.SegmentMaxBytes *= 8 // so that a guess is far off
	e = mustOpen(t, o)
	p = newPeer(t, e)
	matches("after a restart", counts)

	set("large", `{"retention_bytes":1}`)
	await.True(t, "retention removes most", func() bool {
		sweepAll(e)
		large := measured(t, e)["large"]
		return large.Messages < 1000 && large.DiskBytes < 1000*1000
	})
	matches("after retention", nil)
}

func TestNode_TopicSizesIncludeTheHiddenTopicsOnEveryNode(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = 20*time.Millisecond, 256<<10
	})
	for _, n := range c.nodes {
		for id := range c.nodes {
			n.Speaks(id, peerwire.MaxVersion)
		}
	}
	const count, size = 16, 200 << 10
	large, small := c.declare("large", 1).TopicID, c.declare("small", 1).TopicID
	delayed := c.declare("delayed", 1).TopicID
	for topic, settings := range map[string]string{
		"large": `{"compact":true}`, "small": `{"compact":true}`, "delayed": `{"retention_bytes":1}`,
	} {
		c.eventually("the settings are accepted", func() bool {
			_, err := newNodePeer(t, c.nodes[c.leader()]).ask(protocol.OpDeclare, settingsFrame(topic, settings))
			return err == nil
		})
	}
	for i := range 3 * count {
		c.commit(protocol.Pub{TopicID: large, Key: fmt.Append(nil, i%count), Value: make([]byte, size)})
		c.commit(protocol.Pub{TopicID: small, Key: []byte("one"), Value: make([]byte, size/4)})
	}
	for range count {
		c.commit(delayedPub(delayed, string(make([]byte, size)), monthMs))
	}
	for id, n := range c.nodes {
		var got map[string]coord.TopicStats
		c.eventually(fmt.Sprint("the sizes add up to the files of node ", id), func() bool {
			sweepAll(n.Engine())
			got = measured(t, n.Engine())
			sum := got["large"].DiskBytes + got["small"].DiskBytes + got["delayed"].DiskBytes
			return nearly(sum, filesOf(c.dirs[id], "*")) && len(got["delayed"].Parcels) > 0 &&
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
