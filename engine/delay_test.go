package engine_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

// A message with a delay is stored, and recognised, like any other. Groups get it in its time, also what a restart
// reads back.
func TestEngine_DelayedMessagesAreDeliveredWhenDue(t *testing.T) {
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	const delay = 3 * time.Second // everything up to the restart takes less
	began := time.Now()
	late := protocol.Pub{TopicID: topic, ProducerID: 7, ProducerSeq: 1, Value: []byte("later"), Flags: protocol.PubFlagDelay, DelayMs: uint32(delay.Milliseconds())}
	for _, m := range []protocol.Pub{late, {TopicID: topic, Value: []byte("now")}, late} {
		req := p.Send(m)
		enginetest.Flush(p.Ingress)
		if res, err := p.Result(req); err != nil || (string(m.Value) == "later" && res.Sequence != 1) {
			t.Fatalf("%+v, %v", res, err)
		}
	}
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	first := r.Next()
	if string(first.Value) != "now" {
		t.Fatalf("%q came first", first.Value)
	}
	if err := r.Ack(&first); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	r = enginetest.NewPeer(t, e).Rejoin("g", topic, r.Sub.MemberID)
	second := r.Next()
	if took := time.Since(began); string(second.Value) != "later" || second.Attempt != 1 || took < delay {
		t.Errorf("%q came after %v, attempt %d", second.Value, took, second.Attempt)
	}
	if err := r.Ack(&second); err != nil {
		t.Error(err)
	}
}
