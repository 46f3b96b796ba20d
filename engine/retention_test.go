package engine_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// The test publishes many times a topic's size limit. The disk does not fill, the newest messages survive a restart,
// and messages that a group has yet to read are kept.
func TestEngine_EnforcesRetentionBytes(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	set := func(settings string) {
		t.Helper()
		req := p.Client.NextRequest()
		d := protocol.Declare{Topic: []byte("t"), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings)}
		p.Ingress.Request(p.Client, req, protocol.OpDeclare, enginetest.PayloadOf(d.AppendFrame(nil)))
		enginetest.Flush(p.Ingress)
		if _, err := p.Client.Answer(t, req); err != nil {
			t.Fatal(err)
		}
	}
	published := 0
	publish := func(n int) {
		t.Helper()
		if _, err := p.PublishN(topic, published, n); err != nil {
			t.Fatal(err)
		}
		published += n
	}
	publish(2000)
	slow := p.Subscribe("slow", topic)
	first := slow.Next()
	const kept = 1 << 20
	set(`{"retention_bytes":1048576}`)
	publish(8000)
	await.True(t, "all is kept, as a group has acknowledged nothing", func() bool { return enginetest.SegmentBytes(t, o) > 9<<20 })
	if first.Sequence != 1 {
		t.Fatalf("the first message is %d", first.Sequence)
	}

	set(`{"retention_bytes":1048576,"retention_unread":"delete"}`)
	await.True(t, "what is beyond the limit goes", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return enginetest.SegmentBytes(t, o) < 3*kept
	})
	publish(100)
	enginetest.MustClose(t, e)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p = enginetest.NewPeer(t, e)
	fresh := p.Subscribe("fresh", topic)
	m := fresh.Next()
	if left := (published - int(m.Sequence) + 1) * 1024; m.Sequence == 1 || left < kept*9/10 || left > 4*kept {
		t.Errorf("of %d messages those from %d on are left", published, m.Sequence)
	}
	for want := m.Sequence; ; want++ {
		if m.Sequence != want || binary.BigEndian.Uint64(m.Value[1016:]) != want-1 {
			t.Fatalf("message %d in the place of %d", m.Sequence, want)
		}
		if int(want) == published {
			break
		}
		m = fresh.Next()
	}
}
