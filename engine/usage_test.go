package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_TopicSizesMatchTheirFiles(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.SegmentMaxBytes, o.RetentionEvery = 2, 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	set := func(topic, settings string) {
		await.True(t, "the settings are accepted", func() bool {
			_, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame(topic, settings)))
			return err == nil
		})
	}
	fill := func(topic string, partitions uint16, count, size int) {
		id := p.Declare(topic, partitions).TopicID
		var sent []uint64
		for i := range count {
			m := protocol.Pub{TopicID: id, Partition: uint16(i) % partitions, Key: fmt.Append(nil, i)}
			m.Value = make([]byte, size)
			if sent = append(sent, p.Send(m)); len(sent) < 500 {
				continue
			}
			enginetest.Flush(p.Ingress)
			for _, req := range sent[len(sent)-int(partitions):] { // each partition's last: shards commit independently
				if _, err := p.Result(req); err != nil {
					t.Fatal(err)
				}
			}
			sent = sent[:0]
		}
	}
	matches := func(when string, counts map[string]uint64) {
		t.Helper()
		await.True(t, "the sizes match "+when, func() bool {
			enginetest.SweepAll(e)
			for _, topic := range enginetest.MeasuredTopics(t, e) {
				if !enginetest.NearlyEqual(topic.DiskBytes, enginetest.TopicFileBytes(o.DataDir, topic.ID)) {
					return false
				}
			}
			return true
		})
		for name, count := range counts {
			if got := enginetest.MeasuredTopics(t, e)[name].Messages; got != count {
				t.Errorf("%s, %s has %d messages, want %d", when, name, got, count)
			}
		}
	}
	p.Declare("empty", 4)
	p.Declare("indexed", 1)
	set("indexed", `{"index":true}`)
	fill("indexed", 1, 20_000, 1) // its key index is a large part of it
	fill("large", 3, 3000, 1000)
	if got := enginetest.MeasuredTopics(t, e); got["large"].DiskBytes < 3000*1000 || got["empty"].DiskBytes != 0 {
		t.Errorf("before writeback: %+v", got)
	}
	counts := map[string]uint64{"empty": 0, "indexed": 20_000, "large": 3000}
	matches("after writeback", counts)

	enginetest.MustClose(t, e)
	o.SegmentMaxBytes *= 8 // so that a guess is far off
	e = enginetest.MustOpen(t, o)
	p = enginetest.NewPeer(t, e)
	matches("after a restart", counts)

	set("large", `{"retention_bytes":1}`)
	await.True(t, "retention removes most", func() bool {
		enginetest.SweepAll(e)
		large := enginetest.MeasuredTopics(t, e)["large"]
		return large.Messages < 1000 && large.DiskBytes < 1000*1000
	})
	matches("after retention", nil)
}
