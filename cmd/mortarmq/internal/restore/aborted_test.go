package restore

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestRestore_AbortedRangesOnDiskStillHideTheirMessages(t *testing.T) {
	source := openBroker(t, t.TempDir(), func(o *engine.Options) { o.TinyTimers = true })
	source.request(protocol.OpDeclare, (&protocol.Declare{Topic: []byte("t"), Partitions: 2}).AppendFrame(nil))
	for i := range 12 {
		source.begin(fmt.Sprint(i), "x") // its successor aborts it
		source.commit(source.begin(fmt.Sprint(i), "a"))
	}
	await.True(t, "the ranges are in pages", func() bool { return source.e.KafkaTxStats().Ranges <= 2 })
	source.begin("open", "x")
	b := source.restored(false)
	b.commit(b.begin("open", "b"))
	b.wantVisible(strings.Repeat("a", 12) + "b")
}
