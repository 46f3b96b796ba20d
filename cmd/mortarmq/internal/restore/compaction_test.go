package restore

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// update appends a value for each letter of keys to all partitions, and waits until so many messages survive in each.
func (b *broker) update(keys, value string, survivors uint64) {
	topic, _ := b.e.View().Registry.ByName("t")
	for partition := range topic.Partitions {
		var builder batch.Builder
		for _, key := range []byte(keys) {
			builder.Add(&batch.Message{Key: []byte{key}, Value: append([]byte{key}, value...)})
		}
		a := port.Append{Topic: topic, Partition: partition, Batch: builder.Finish(nil, batch.None), Sink: b}
		b.submit(func(in *engine.Ingress) { in.Append(&a) })
		if <-b.done; a.Code != 0 {
			b.t.Fatalf("appending %q: %v", value, a.Code)
		}
	}
	await.Until(b.t, "the topic is compacted", func() error {
		s, err := b.e.Stats(b.t.Context(), coord.Query{Topics: true})
		check(b.t, err)
		if c := s.Coord.Topics[0].Compaction; c.Survivors != uint64(topic.Partitions)*survivors || c.UncompactedBytes != 0 {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
}

func TestRestore_ACompactedTopicKeepsItsSurvivorsAndGoesOn(t *testing.T) {
	source := openBroker(t, t.TempDir())
	source.request(protocol.OpDeclare, (&protocol.Declare{
		Topic: []byte("t"), Partitions: 2, Flags: protocol.DeclareFlagSettings,
		Settings: []byte(`{"compact":true,"compact_max_lag_ms":1}`),
	}).AppendFrame(nil))
	source.update("abcb", "1", 3)
	source.update("ad", "2", 4)

	b := source.restored(false)
	b.wantVisible("c1b1a2d2")
	b.update("be", "3", 5)
	b.wantVisible("c1a2d2b3e3")

	b.request(protocol.OpDeclare, (&protocol.Declare{
		Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Partition: 0, Before: 5}, {Partition: 1, Before: 5}},
	}).AppendFrame(nil))
	b.restored(false).wantVisible("a2d2b3e3") // the start lies among the survivors
}
