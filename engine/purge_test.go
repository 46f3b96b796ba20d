package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func mustPurge(t *testing.T, p *peer, topic string) uint64 {
	t.Helper()
	var result protocol.PurgeResult
	p.decodeAnswer(p.post((&protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagPurge}).AppendFrame(nil)), &result)
	return result.Messages
}

func TestEngine_PurgeEndsMessagesThatAreWithAConsumer(t *testing.T) {
	t.Parallel()
	e := mustOpen(t, testOptions(t.TempDir()))
	defer mustClose(t, e)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	r := newPeer(t, e).subscribe("g", topic)
	if _, err := p.publishN(topic, 0, 2); err != nil {
		t.Fatal(err)
	}
	retried, rejected := r.next(), r.next()
	if n := mustPurge(t, p, "t"); n != 2 {
		t.Errorf("purged %d messages, want 2", n)
	}
	for reason, m := range map[protocol.NackReason]protocol.Msg{protocol.NackRetryNow: retried, protocol.NackReject: rejected} {
		nack := protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: topic, Sequence: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason}
		if _, err := r.c.answer(t, r.post(nack.AppendFrame(nil))); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "both messages are dropped", func() bool {
		s, err := e.Stats(t.Context(), coord.Everything)
		return err == nil && s.Coord.Groups[0].Dropped == 2
	})
	if _, err := p.publishN(topic, 2, 1); err != nil {
		t.Fatal(err)
	}
	if m := r.next(); m.Sequence != 3 {
		t.Errorf("got sequence %d, want 3", m.Sequence)
	}
}

func TestEngine_PurgeEmptiesTheTimerStoreAndFreesTheDisk(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	settings := func(json string) {
		t.Helper()
		if _, err := p.c.answer(t, p.post(settingsFrame("t", json))); err != nil {
			t.Fatal(err)
		}
	}
	settings(`{"retention_bytes":1}`)
	for range 40 {
		req := p.send(delayedPub(topic, string(make([]byte, 50<<10)), monthMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "the messages are copied", func() bool { return timerStored(t, e, "t") >= 30 })
	settings(`{}`)
	mustClose(t, e) // so that no trim is under way
	e = mustOpen(t, o)
	if n := mustPurge(t, newPeer(t, e), "t"); n != 40 {
		t.Errorf("purged %d messages, want 40", n)
	}
	mustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = mustOpen(t, o)
	if n := timerStored(t, e, "t"); n != 0 {
		t.Errorf("%d delayed messages are back after a restart", n)
	}
	await.True(t, "no segment is left", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return stored(t, o) == 0
	})
	if _, err := newPeer(t, e).publishN(topic, 0, 1); err != nil {
		t.Fatal(err)
	}
	if m := newPeer(t, e).subscribe("g", topic).next(); m.Sequence != 41 {
		t.Errorf("got sequence %d, want 41", m.Sequence)
	}
}
