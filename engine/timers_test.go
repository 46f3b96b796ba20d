package engine_test

import (
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_ALongDelayDoesNotHoldBackRetention(t *testing.T) {
	t.Parallel()
	const published = 30_000 // of 1 KiB
	o := enginetest.SmallOptions(t.TempDir())
	o.RetentionEvery = 20 * time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sweepUntil := func(what string, holds func() bool) {
		t.Helper()
		await.True(t, what, func() bool {
			shard.Hooks(e.Control().Shards[0]).RequestSweep()
			return holds()
		})
	}
	topic := p.Declare("t", 1).TopicID
	must(p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{"retention_bytes":2097152}`))))
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	req := p.Send(enginetest.DelayedPub(topic, "in a month", enginetest.MonthMs))
	enginetest.Flush(p.Ingress)
	must(p.Result(req))
	for i := 0; i < published; i += 100 {
		must(p.PublishN(topic, i, 100))
		var m protocol.Msg
		for range 100 {
			m = r.Next()
		}
		ack := protocol.Ack{
			SubscriptionID: m.SubscriptionID, TopicID: topic, Sequence: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
			Flags: protocol.AckFlagCumulative,
		}
		must(r.Client.Answer(t, r.Post(ack.AppendFrame(nil))))
	}
	sweepUntil("about 4 MiB are kept", func() bool { return enginetest.SegmentBytes(t, o) <= 4<<20 })
	s, err := e.Stats(t.Context(), coord.Everything)
	must(nil, err)
	if g := s.Coord.Groups[0]; g.Lag != published+1 || g.Parts[0].AckFloor != 0 || g.Delayed != 1 || g.Due != 0 || g.Dropped != 0 {
		t.Errorf("%+v", g)
	}
	if topics := s.Coord.Topics; len(topics) != 1 || topics[0].TimerStored != 1 {
		t.Errorf("%+v", topics)
	}
	if _, err := p.Lookup(port.TimerTopic); !errors.Is(err, protocol.CodeInvalidTopic) {
		t.Errorf("a client looks up the timer store: %v", err)
	}

	var traced protocol.TraceResult
	p.DecodeAnswer(p.Post((&protocol.Trace{TopicID: uint32(topic), Sequence: 1}).AppendFrame(nil)), &traced)
	if len(traced.Groups) != 1 || traced.Groups[0].State != protocol.TraceDelayed {
		t.Errorf("%+v", traced)
	}

	// A group that is created now gets it too, and the dead letter has its contents.
	late := enginetest.NewPeer(t, e).Subscribe("late", topic)
	enginetest.MustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	r = enginetest.NewPeer(t, e).Rejoin("g", topic, r.Sub.MemberID)
	m := r.Next()
	if string(m.Value) != "in a month" || m.Sequence != 1 || m.Attempt != 1 {
		t.Fatalf("got %q at %d, attempt %d", m.Value, m.Sequence, m.Attempt)
	}
	must(nil, r.Reject(&m))
	p = enginetest.NewPeer(t, e)
	letters, err := p.Lookup("$dlq.g")
	must(nil, err)
	p.Subscribe("operator", letters.TopicID).WantDeadLetter(&protocol.Pub{TopicID: topic, Value: m.Value}, 1)
	late = enginetest.NewPeer(t, e).Rejoin("late", topic, late.Sub.MemberID)
	for m = late.Next(); m.Sequence != 1; m = late.Next() {
		must(nil, late.Ack(&m))
	}
	must(nil, late.Ack(&m))
	sweepUntil("the timer store is emptied", func() bool { return enginetest.TimerStored(t, e, "t") == 0 })
}

func TestEngine_DeletingATopicFreesItsDelayedMessages(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	fillTimerStore(t, e, p, topic)
	p.RemoveTopic("t")
	await.True(t, "no segment is left", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return enginetest.SegmentBytes(t, o) == 0
	})
}

// fillTimerStore publishes 40 delayed messages to topic "t", and lets retention copy most of them to the timer store.
func fillTimerStore(t *testing.T, e *engine.Engine, p *enginetest.Peer, topic uint16) {
	t.Helper()
	if _, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{"retention_bytes":1}`))); err != nil {
		t.Fatal(err)
	}
	for range 40 {
		req := p.Send(enginetest.DelayedPub(topic, string(make([]byte, 50<<10)), enginetest.MonthMs))
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "the messages are copied", func() bool { return enginetest.TimerStored(t, e, "t") >= 30 })
}
