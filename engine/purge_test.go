package engine_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func mustPurge(t *testing.T, p *enginetest.Peer, topic string) uint64 {
	t.Helper()
	var result protocol.PurgeResult
	p.DecodeAnswer(p.Post((&protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagPurge}).AppendFrame(nil)), &result)
	return result.Messages
}

func TestEngine_PurgeEndsMessagesThatAreWithAConsumer(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	if _, err := p.PublishN(topic, 0, 2); err != nil {
		t.Fatal(err)
	}
	retried, rejected := r.Next(), r.Next()
	if n := mustPurge(t, p, "t"); n != 2 {
		t.Errorf("purged %d messages, want 2", n)
	}
	for reason, m := range map[protocol.NackReason]protocol.Msg{protocol.NackRetryNow: retried, protocol.NackReject: rejected} {
		nack := protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: topic, Sequence: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason}
		if _, err := r.Client.Answer(t, r.Post(nack.AppendFrame(nil))); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "both messages are dropped", func() bool {
		s, err := e.Stats(t.Context(), coord.Everything)
		return err == nil && s.Coord.Groups[0].Dropped == 2
	})
	if _, err := p.PublishN(topic, 2, 1); err != nil {
		t.Fatal(err)
	}
	if m := r.Next(); m.Sequence != 3 {
		t.Errorf("got sequence %d, want 3", m.Sequence)
	}
}

func TestEngine_PurgeEmptiesTheTimerStoreAndFreesTheDisk(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	settings := func(json string) {
		t.Helper()
		if _, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", json))); err != nil {
			t.Fatal(err)
		}
	}
	fillTimerStore(t, e, p, topic)
	settings(`{}`)
	enginetest.MustClose(t, e) // so that no trim is under way
	e = enginetest.MustOpen(t, o)
	if n := mustPurge(t, enginetest.NewPeer(t, e), "t"); n != 40 {
		t.Errorf("purged %d messages, want 40", n)
	}
	enginetest.MustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	if n := enginetest.TimerStored(t, e, "t"); n != 0 {
		t.Errorf("%d delayed messages are back after a restart", n)
	}
	await.True(t, "no segment is left", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return enginetest.SegmentBytes(t, o) == 0
	})
	if _, err := enginetest.NewPeer(t, e).PublishN(topic, 0, 1); err != nil {
		t.Fatal(err)
	}
	if m := enginetest.NewPeer(t, e).Subscribe("g", topic).Next(); m.Sequence != 41 {
		t.Errorf("got sequence %d, want 41", m.Sequence)
	}
}
