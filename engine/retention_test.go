package engine

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// stored returns the bytes in the segments of a shard's topics.
func stored(t testing.TB, o Options) (bytes int64) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(o.DataDir, "topics", "*", "*", "*.mqs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if st, err := os.Stat(f); err == nil { // it may be gone by now
			bytes += st.Size()
		}
	}
	return bytes
}

// The test publishes many times a topic's size limit. The disk does not fill, the newest messages survive a restart,
// and messages that a group has yet to read are kept.
func TestEngine_EnforcesRetentionBytes(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	set := func(settings string) {
		t.Helper()
		req := p.c.request()
		d := protocol.Declare{Topic: []byte("t"), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings)}
		p.in.Request(p.c, req, protocol.OpDeclare, payloadOf(d.AppendFrame(nil)))
		flush(p.in)
		if _, err := p.c.answer(t, req); err != nil {
			t.Fatal(err)
		}
	}
	published := 0
	publish := func(n int) {
		t.Helper()
		if _, err := p.publishN(topic, published, n); err != nil {
			t.Fatal(err)
		}
		published += n
	}
	publish(2000)
	slow := p.subscribe("slow", topic)
	first := slow.next()
	const kept = 1 << 20
	set(`{"retention_bytes":1048576}`)
	publish(8000)
	await.True(t, "all is kept, as a group has acknowledged nothing", func() bool { return stored(t, o) > 9<<20 })
	if first.Sequence != 1 {
		t.Fatalf("the first message is %d", first.Sequence)
	}

	set(`{"retention_bytes":1048576,"retention_unread":"delete"}`)
	await.True(t, "what is beyond the limit goes", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return stored(t, o) < 3*kept
	})
	publish(100)
	mustClose(t, e)
	e = mustOpen(t, o)
	defer mustClose(t, e)
	p = newPeer(t, e)
	fresh := p.subscribe("fresh", topic)
	m := fresh.next()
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
		m = fresh.next()
	}
}
