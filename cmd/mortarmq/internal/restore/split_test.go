package restore

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// declare repeats a DECLARE while the broker prepares the ids of deleted topics for reuse.
func (b *broker) declare(m protocol.Declare) {
	await.Until(b.t, "the request succeeds", func() error {
		b.submit(func(in *engine.Ingress) {
			in.Request(b, 0, protocol.OpDeclare, m.AppendFrame(nil)[protocol.HeaderSize:])
		})
		response := <-b.frames
		if op, _, _, err := protocol.ParseFrameV2(response); err != nil || op == protocol.OpErr {
			return fmt.Errorf("got the response %q", response)
		}
		return nil
	})
}

func TestSplit_KeepsTopicsWithReusedIDsAndGoesOnCompacting(t *testing.T) {
	const topicIDs = 4
	source := openBroker(t, t.TempDir(), func(o *engine.Options) { o.TopicIDs = topicIDs })
	for i := range topicIDs {
		name := fmt.Append(nil, "deleted", i)
		source.declare(protocol.Declare{Topic: name, Partitions: 1})
		source.declare(protocol.Declare{Topic: name, Flags: protocol.DeclareFlagDelete})
	}
	source.declare(protocol.Declare{
		Topic: []byte("t"), Partitions: 5, Flags: protocol.DeclareFlagSettings,
		Settings: []byte(`{"compact":true,"compact_max_lag_ms":1}`),
	})
	source.update("abcb", "1", 3)
	source.update("ad", "2", 4)
	for _, name := range []string{"t", "$compacted"} {
		if topic, _ := source.e.View().Registry.ByName(name); topic.Incarnation == 0 {
			t.Fatalf("topic %s does not reuse an id", name)
		}
	}

	four := source.restoredWithShards(true, 4)
	four.wantVisible("c1b1a2d2")
	four.update("be", "3", 5)
	four.wantVisible("c1a2d2b3e3")
	four.restoredWithShards(false, 8).wantVisible("c1a2d2b3e3")
}
