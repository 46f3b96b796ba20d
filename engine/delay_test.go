package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// A message with a delay is stored, and recognised, like any other. Groups get it in its time, also what a restart
// reads back.
func TestEngine_DelayedMessagesAreDeliveredWhenDue(t *testing.T) {
	o := testOptions(t.TempDir())
	e := mustOpen(t, o)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	const delay = 3 * time.Second // everything up to the restart takes less
	began := time.Now()
	late := protocol.Pub{TopicID: topic, ProducerID: 7, ProducerSeq: 1, Value: []byte("later"), Flags: protocol.PubFlagDelay, DelayMs: uint32(delay.Milliseconds())}
	for _, m := range []protocol.Pub{late, {TopicID: topic, Value: []byte("now")}, late} {
		req := p.send(m)
		flush(p.in)
		if res, err := p.result(req); err != nil || (string(m.Value) == "later" && res.Sequence != 1) {
			t.Fatalf("%+v, %v", res, err)
		}
	}
	r := newPeer(t, e).subscribe("g", topic)
	first := r.next()
	if string(first.Value) != "now" {
		t.Fatalf("%q came first", first.Value)
	}
	if err := r.ack(&first); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)

	e = mustOpen(t, o)
	defer mustClose(t, e)
	r = newPeer(t, e).rejoin("g", topic, r.sub.MemberID)
	second := r.next()
	if took := time.Since(began); string(second.Value) != "later" || second.Attempt != 1 || took < delay {
		t.Errorf("%q came after %v, attempt %d", second.Value, took, second.Attempt)
	}
	if err := r.ack(&second); err != nil {
		t.Error(err)
	}
}
