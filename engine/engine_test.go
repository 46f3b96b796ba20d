package engine_test

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_PublishIsAnsweredAndSurvivesARestart(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 3)
	const each = 500
	var reqs []uint64
	for i := range each {
		for part := range uint16(3) {
			reqs = append(reqs, p.Send(protocol.Pub{
				TopicID: topic.TopicID, Partition: part, ProducerID: 9, ProducerSeq: uint64(i + 1),
				Value: binary.BigEndian.AppendUint64(nil, uint64(i)),
			}))
		}
	}
	enginetest.Flush(p.Ingress)
	for i, req := range reqs {
		res, err := p.Result(req)
		if err != nil || res.Sequence != uint64(i/3+1) || res.Durability != protocol.DurabilityQuorum || res.CommitSeq < res.Sequence {
			t.Fatalf("publish %d: %+v, %v", i, res, err)
		}
	}
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p = enginetest.NewPeer(t, e)
	if again := p.Declare("orders", 3); again.TopicID != topic.TopicID || !again.Existed {
		t.Errorf("the topic after the restart: %+v", again)
	}
	dup := p.Send(protocol.Pub{TopicID: topic.TopicID, Partition: 1, ProducerID: 9, ProducerSeq: each})
	next := p.Send(protocol.Pub{TopicID: topic.TopicID, Partition: 1, ProducerID: 9, ProducerSeq: each + 1})
	enginetest.Flush(p.Ingress)
	if res, err := p.Result(dup); err != nil || res.Sequence != each || res.Flags != protocol.ResultFlagDeduplicated {
		t.Errorf("resend after the restart: %+v, %v", res, err)
	}
	if res, err := p.Result(next); err != nil || res.Sequence != each+1 || res.Flags != 0 {
		t.Errorf("next publish after the restart: %+v, %v", res, err)
	}
}

func TestEngine_ProducerRules(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 2).TopicID
	for _, c := range []struct {
		name string
		pub  protocol.Pub
		want protocol.ErrorCode
	}{
		{"unknown topic", protocol.Pub{TopicID: 77}, protocol.CodeUnknownTopic},
		{"unknown partition", protocol.Pub{TopicID: topic, Partition: 2}, protocol.CodeUnknownPartition},
		{"producer_seq without producer", protocol.Pub{TopicID: topic, ProducerSeq: 1}, protocol.CodeProducerSeqInvalid},
		{"producer without producer_seq", protocol.Pub{TopicID: topic, ProducerID: 1}, protocol.CodeProducerSeqInvalid},
		{"unknown producer not at 1", protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: 2}, protocol.CodeSeqGap},
		{"first", protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: 1}, 0},
		{"jump", protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: 3}, protocol.CodeSeqGap},
		{"next", protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: 2}, 0},
	} {
		req := p.Send(c.pub)
		enginetest.Flush(p.Ingress)
		_, err := p.Result(req)
		got, _ := protocol.CodeOf(err)
		if got != c.want {
			t.Errorf("%s: %v, want code %v", c.name, err, c.want)
		}
	}
	for i := uint64(3); i <= protocol.ProducerWindow+3; i++ {
		p.Send(protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: i})
	}
	old := p.Send(protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: 2})
	enginetest.Flush(p.Ingress)
	if _, err := p.Result(old); err == nil {
		t.Error("a producer_seq from before the window was not refused")
	} else if code, _ := protocol.CodeOf(err); code != protocol.CodeSeqExpired {
		t.Errorf("a producer_seq from before the window: %v", err)
	}
}

// TestEngine_DuplicateWaitsForTheFirst sends every message twice in one batch: the second response must not come before
// the first message is durable, and must name its sequence.
func TestEngine_DuplicateWaitsForTheFirst(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	for i := uint64(1); i <= 50; i++ {
		first := p.Send(protocol.Pub{TopicID: topic, ProducerID: 5, ProducerSeq: i})
		second := p.Send(protocol.Pub{TopicID: topic, ProducerID: 5, ProducerSeq: i})
		enginetest.Flush(p.Ingress)
		b, err := p.Result(second)
		if err != nil || b.Flags != protocol.ResultFlagDeduplicated || b.CommitSeq < b.Sequence {
			t.Fatalf("the duplicate: %+v, %v", b, err)
		}
		a, err := p.Result(first)
		if err != nil || a.Sequence != b.Sequence {
			t.Fatalf("the first: %+v, %v; the duplicate: %+v", a, err, b)
		}
	}
}

func TestEngine_RoutesByKeyProducerAndRoundRobin(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	id := p.Declare("t", 4).TopicID
	route := func(m protocol.Pub) uint16 {
		m.TopicID, m.Partition = id, protocol.AnyPartition
		_, part, code, text := p.Ingress.ResolvePartition(&m)
		if code != 0 {
			t.Fatal(code, text)
		}
		return part
	}
	if got, want := route(protocol.Pub{Key: []byte("k")}), protocol.Route([]byte("k"), 4); got != want {
		t.Errorf("by key: partition %d, want %d", got, want)
	}
	if got := route(protocol.Pub{ProducerID: 6, ProducerSeq: 1}); got != 2 {
		t.Errorf("by producer: partition %d, want 2", got)
	}
	seen := map[uint16]int{}
	for range 8 {
		seen[route(protocol.Pub{})]++
	}
	if len(seen) != 4 || seen[0] != 2 {
		t.Errorf("in turn: %v, want each of 4 partitions twice", seen)
	}
}

// TestEngine_ManyShardsRotateAndRecover pushes several times the journals' capacity through two shards, with values of
// all sizes, closes and reopens half-way, and checks that sequences go on where they ended.
func TestEngine_ManyShardsRotateAndRecover(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	o.JournalMaxFiles = 2
	rnd := rand.New(rand.NewPCG(1, 2))
	last := make([]uint64, 5)
	for start := range 3 {
		e := enginetest.MustOpen(t, o)
		p := enginetest.NewPeer(t, e)
		topic := p.Declare("t", uint16(len(last))).TopicID
		sent := 0
		for sent < 20<<20 {
			var reqs, parts []uint64
			for range 64 {
				part := rnd.IntN(len(last))
				value := make([]byte, rnd.IntN(1<<(4+rnd.IntN(13))))
				sent += len(value)
				reqs = append(reqs, p.Send(protocol.Pub{TopicID: topic, Partition: uint16(part), Value: value}))
				parts = append(parts, uint64(part))
			}
			enginetest.Flush(p.Ingress)
			for i, req := range reqs {
				res, err := p.Result(req)
				last[parts[i]]++
				if err != nil || res.Sequence != last[parts[i]] {
					t.Fatalf("start %d: publish to partition %d: %+v, %v; want sequence %d", start, parts[i], res, err, last[parts[i]])
				}
			}
		}
		enginetest.MustClose(t, e)
	}
}

func TestEngine_StatsAndHealth(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 2).TopicID
	req := p.Send(protocol.Pub{TopicID: topic, Key: []byte("key"), Value: []byte("value")})
	enginetest.Flush(p.Ingress)
	if _, err := p.Result(req); err != nil {
		t.Fatal(err)
	}
	s, err := e.Stats(context.Background(), coord.Everything)
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Coord.Topics) != 1 || s.Coord.Topics[0].Produced != 1 || s.Coord.Topics[0].ProducedBytes != 8 {
		t.Errorf("topics: %+v", s.Coord.Topics)
	}
	if s.Shards[0].Records < 1 || s.Backend == "" {
		t.Errorf("shard: %+v, backend %q", s.Shards[0], s.Backend)
	}
	if ok, state := e.Healthy(); !ok || state != "serving" {
		t.Errorf("health: %v %q", ok, state)
	}
	enginetest.MustClose(t, e)
	if ok, _ := e.Healthy(); ok {
		t.Error("a closed engine is healthy")
	}
}

// A node of a cluster opens one engine after the other: none may leak its memory.
func TestEngine_CloseReleasesMemory(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	for range 8 {
		req := p.Send(protocol.Pub{TopicID: topic, Value: make([]byte, 500_000)})
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	if e.BufferPool(0).Mapped() == 0 {
		t.Fatal("no memory was used")
	}
	enginetest.MustClose(t, e)
	if n := e.BufferPool(0).Mapped(); n != 0 {
		t.Errorf("%d bytes are still mapped after the end, %d of them in use", n, e.BufferPool(0).InUse())
	}
}

// Limits of package shard that tests of the engine depend on.
const (
	heldTrimsRoom  = 256 << 20
	maxQueuedBytes = 64 << 20
	worstWrite     = 4 * time.Millisecond
	inlineRequests = 32
)
