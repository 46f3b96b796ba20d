package enginetest

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	KeepNewestSegment = `{"retention_bytes":1}`
	KeepOneSecond     = `{"retention_ms":1000}`
)

const (
	TrimmedKeys  = 500
	CompactLater = `{"compact":true,"compact_min_lag_ms":3600000}`
	CompactNow   = `{"compact":true,"compact_min_lag_ms":0,"compact_max_lag_ms":1}`
)

// TrimmedTopic is the topic "t" on one engine. Its only partition is in the last of at most two shards.
type TrimmedTopic struct {
	T      *testing.T
	Engine *engine.Engine
}

func (x TrimmedTopic) Configure(settings string) {
	p := NewPeer(x.T, x.Engine)
	p.Declare("t", 1)
	await.Until(x.T, "the settings are accepted", func() error {
		_, err := p.Client.Answer(x.T, p.Post(SettingsFrame("t", settings)))
		return err
	})
}

func (x TrimmedTopic) Publish(from, to int) {
	p := NewPeer(x.T, x.Engine)
	for key := from; key < to; key++ {
		req := p.Send(protocol.Pub{TopicID: 1, Key: fmt.Append(nil, key), Value: make([]byte, 500)})
		if key%50 != 0 && key < to-1 { // small rounds keep the segments small
			continue
		}
		Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			x.T.Fatal(err)
		}
	}
}

type awaitedRead chan struct{}

func (c awaitedRead) ReadDone(*engine.Read) { close(c) }

func (x TrimmedTopic) Read(from uint64) *engine.Read {
	done, in := make(awaitedRead), x.Engine.NewIngress()
	r := &engine.Read{Topic: &port.Topic{ID: 1}, From: from, MaxBytes: 1 << 20, Sink: done}
	in.Read(r)
	Flush(in)
	<-done
	return r
}

func (x TrimmedTopic) AwaitCompacted(last uint64) {
	await.True(x.T, "the topic is compacted", func() bool { return x.Read(1<<40).Extent.Dense == last+1 })
}

func (x TrimmedTopic) WantKeys(want int) {
	x.T.Helper()
	keys := map[string]bool{}
	for from, last := uint64(1), uint64(1); from <= last; {
		r := x.Read(from)
		if r.Code != 0 {
			x.T.Fatalf("reading at %d: %v", from, r.Code)
		}
		var rec wal.Record
		for it := wal.Records(r.Records); it.Next(&rec); {
			keys[string(rec.Key)] = true
		}
		from, last = r.Result.Next, r.Result.Last
		r.Release()
	}
	if len(keys) != want {
		x.T.Fatalf("read %d of %d keys", len(keys), want)
	}
}

// SegmentBytes starts a sweep, and returns the size of the segments in the partition's shard.
func (x TrimmedTopic) SegmentBytes() int64 {
	i := len(x.Engine.Control().Shards) - 1
	shard.Hooks(x.Engine.Control().Shards[i]).RequestSweep()
	return SegmentBytes(x.T, engine.Options{DataDir: x.Engine.Control().Options.ShardDir(i)})
}

// Relieve does what the leader has a full follower do every few seconds.
func (x TrimmedTopic) Relieve(leader TrimmedTopic) {
	list := make(chan []coord.Beginning, 1)
	leader.Engine.Control().Coordinator.Beginnings(func(l []coord.Beginning) { list <- l })
	x.Engine.Control().Coordinator.Relieve(<-list)
}

// Delay publishes jobs that are due in a month.
func (x TrimmedTopic) Delay(jobs int) {
	p := NewPeer(x.T, x.Engine)
	for range jobs {
		req := p.Send(DelayedPub(1, "later", MonthMs))
		Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			x.T.Fatal(err)
		}
	}
}
