package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// traceState returns the state of a message of partition 0 for the topic's only group.
func (p *peer) traceState(topic uint16, seq uint64) protocol.TraceState {
	p.t.Helper()
	req := p.c.request()
	m := protocol.Trace{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Sequence: seq}
	p.in.Request(p.c, req, protocol.OpTrace, payloadOf(m.AppendFrame(nil)))
	flush(p.in)
	b, err := p.c.answer(p.t, req)
	if err != nil {
		p.t.Fatal(err)
	}
	var res protocol.TraceResult
	if err := res.Decode(b); err != nil || len(res.Groups) != 1 {
		p.t.Fatalf("TRACE returned %+v, %v; want one group", res, err)
	}
	return res.Groups[0].State
}

func TestTrace_FindsADeadLetterWrittenAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	setTrueTime(t, &o, time.Hour)
	e := mustOpen(t, o)
	p := newPeer(t, e)
	topic := p.declare("orders", 1).TopicID
	if _, err := p.publishN(topic, 0, 2); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)

	setTrueTime(t, &o, 0)
	e = mustOpen(t, o)
	defer mustClose(t, e)
	r := newPeer(t, e).subscribe("billing", topic)
	rejected, acked := r.next(), r.next()
	if err := r.reject(&rejected); err != nil {
		t.Fatal(err)
	}
	if err := r.ack(&acked); err != nil {
		t.Fatal(err)
	}
	p = newPeer(t, e)
	for seq, want := range map[uint64]protocol.TraceState{1: protocol.TraceDeadLettered, 2: protocol.TraceAcknowledged} {
		if got := p.traceState(topic, seq); got != want {
			t.Errorf("message %d is %v, want %v", seq, got, want)
		}
	}
}

func TestTrace_FollowsTheGroupsTimerAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	setTrueTime(t, &o, 24*time.Hour)
	e := mustOpen(t, o)
	p := newPeer(t, e)
	topic := p.declare("orders", 1).TopicID
	for _, delayMs := range []uint32{1, 3_600_000, 1} {
		req := p.send(delayedPub(topic, "later", delayMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, e)

	setTrueTime(t, &o, 0)
	e = mustOpen(t, o)
	defer mustClose(t, e)
	r := newPeer(t, e).subscribe("billing", topic)
	r.next()
	r.next()
	var res protocol.TraceResult
	p = newPeer(t, e)
	p.decodeAnswer(p.post((&protocol.Trace{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Sequence: 2}).AppendFrame(nil)), &res)
	if g := res.Groups[0]; g.State != protocol.TraceDelayed || time.Until(time.UnixMilli(int64(g.AtMs))) > 2*time.Hour {
		t.Errorf("a message with a delay of an hour is %v until %v", g.State, time.UnixMilli(int64(g.AtMs)))
	}
}
