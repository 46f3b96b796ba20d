package engine_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// setTrueTime makes a stopped broker believe that its clock is right, however far it is shifted, and forget its steps.
func setTrueTime(t *testing.T, o *engine.Options, shift time.Duration) {
	t.Helper()
	o.Clock = enginetest.ClockAhead(shift)
	if err := os.RemoveAll(filepath.Join(o.DataDir, engine.ClockFileName)); err != nil {
		t.Fatal(err)
	}
}

func TestEngine_RetentionKeepsADelayedMessageForTheFirstGroup(t *testing.T) {
	t.Parallel()
	const before, after = 600, 900
	const age, size = `"retention_ms":3600000`, `"retention_bytes":1`
	for name, limit := range map[string]string{"age": age, "size": size} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := enginetest.SmallOptions(t.TempDir())
			o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
			e := enginetest.MustOpen(t, o)
			defer func() { enginetest.MustClose(t, e) }()
			p := enginetest.NewPeer(t, e)
			restartAt := func(shift time.Duration) {
				enginetest.MustClose(t, e)
				setTrueTime(t, &o, shift)
				e = enginetest.MustOpen(t, o)
				p = enginetest.NewPeer(t, e)
			}
			must := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			ids := map[string]uint16{}
			for _, topic := range []string{"keep", "delete"} {
				ids[topic] = p.Declare(topic, 1).TopicID
				for i := 0; i < before+after; i += 100 {
					if i == before {
						req := p.Send(protocol.Pub{TopicID: ids[topic], Value: []byte("delayed"), Flags: protocol.PubFlagDelay, DelayMs: 10 * 3_600_000})
						enginetest.Flush(p.Ingress)
						must(p.Result(req))
					}
					must(p.PublishN(ids[topic], i, 100))
				}
			}

			restartAt(5 * time.Hour)
			for topic := range ids {
				req := p.Client.NextRequest()
				p.Ingress.Request(p.Client, req, protocol.OpDeclare, enginetest.PayloadOf(enginetest.SettingsFrame(topic, `{`+limit+`,"retention_unread":"`+topic+`"}`)))
				enginetest.Flush(p.Ingress)
				must(p.Client.Answer(t, req))
			}
			await.True(t, "retention trims both topics", func() bool {
				return enginetest.OldestRetained(t, e, "keep") > 1 && enginetest.OldestRetained(t, e, "delete") > before+1
			})
			await.True(t, "the message is copied", func() bool { return enginetest.TimerStored(t, e, "keep") == 1 })
			first := enginetest.OldestRetained(t, e, "keep")
			member := p.Subscribe("first", ids["keep"]).Sub.MemberID

			restartAt(11 * time.Hour)
			r := p.Rejoin("first", ids["keep"], member)
			for range before + after + 2 - min(first, before+1) {
				if m := r.Next(); string(m.Value) == "delayed" {
					return
				}
			}
			t.Error("the delayed message was not delivered")
		})
	}
}
