package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_CompactionFreesTheDisk(t *testing.T) {
	t.Parallel()
	const keys, size = 500, 2000
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	await.True(t, "the topic is compacted", func() bool {
		_, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{"compact":true}`)))
		return err == nil
	})
	update := func(rounds, keys int) {
		for range rounds {
			var last uint64
			for key := range keys {
				last = p.Send(protocol.Pub{TopicID: topic, Key: fmt.Append(nil, key), Value: make([]byte, size)})
			}
			enginetest.Flush(p.Ingress)
			if _, err := p.Result(last); err != nil {
				t.Fatal(err)
			}
		}
	}
	settlesWithin := func(most int64) {
		t.Helper()
		await.True(t, fmt.Sprint("at most ", most, " bytes are stored"), func() bool {
			shard.Hooks(e.Control().Shards[0]).RequestSweep()
			return enginetest.SegmentBytes(t, o) <= most
		})
	}
	update(20, keys)
	settlesWithin(3*keys*size + o.SegmentMaxBytes)
	update(40, keys/2) // the other keys' parcels must not keep the garbage that follows them
	settlesWithin(3*keys*size + o.SegmentMaxBytes)
	p.RemoveTopic("t")
	settlesWithin(0)
}
