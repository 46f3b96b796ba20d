package engine_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestTrace_FindsADeadLetterWrittenAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	setTrueTime(t, &o, time.Hour)
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	if _, err := p.PublishN(topic, 0, 2); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)

	setTrueTime(t, &o, 0)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	r := enginetest.NewPeer(t, e).Subscribe("billing", topic)
	rejected, acked := r.Next(), r.Next()
	if err := r.Reject(&rejected); err != nil {
		t.Fatal(err)
	}
	if err := r.Ack(&acked); err != nil {
		t.Fatal(err)
	}
	p = enginetest.NewPeer(t, e)
	for seq, want := range map[uint64]protocol.TraceState{1: protocol.TraceDeadLettered, 2: protocol.TraceAcknowledged} {
		if got := p.TraceState(topic, seq); got != want {
			t.Errorf("message %d is %v, want %v", seq, got, want)
		}
	}
}

func TestTrace_FollowsTheGroupsTimerAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	setTrueTime(t, &o, 24*time.Hour)
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	for _, delayMs := range []uint32{1, 3_600_000, 1} {
		req := p.Send(enginetest.DelayedPub(topic, "later", delayMs))
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	enginetest.MustClose(t, e)

	setTrueTime(t, &o, 0)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	r := enginetest.NewPeer(t, e).Subscribe("billing", topic)
	r.Next()
	r.Next()
	var res protocol.TraceResult
	p = enginetest.NewPeer(t, e)
	p.DecodeAnswer(p.Post((&protocol.Trace{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Sequence: 2}).AppendFrame(nil)), &res)
	if g := res.Groups[0]; g.State != protocol.TraceDelayed || time.Until(time.UnixMilli(int64(g.AtMs))) > 2*time.Hour {
		t.Errorf("a message with a delay of an hour is %v until %v", g.State, time.UnixMilli(int64(g.AtMs)))
	}
}
