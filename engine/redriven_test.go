package engine_test

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_RedrivenFlagComesBackWithTheMessage(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	for i := range uint16(4) {
		req := p.Send(protocol.Pub{TopicID: topic, Value: []byte{byte(i)}, Flags: i % 2 * protocol.PubFlagRedriven})
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	check := func(group string) {
		r := enginetest.NewPeer(t, e).Subscribe(group, topic)
		for i := range uint16(4) {
			if m := r.Next(); m.Flags != i%2*protocol.MsgFlagRedriven {
				t.Errorf("message %d has flags %#x", m.Sequence, m.Flags)
			}
		}
	}
	check("g")
	enginetest.MustClose(t, e)
	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	check("h")
}
