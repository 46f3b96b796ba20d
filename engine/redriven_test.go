package engine

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_RedrivenFlagComesBackWithTheMessage(t *testing.T) {
	t.Parallel()
	o := SmallOptions(t.TempDir())
	e := MustOpen(t, o)
	p := NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	for i := range uint16(4) {
		req := p.Send(protocol.Pub{TopicID: topic, Value: []byte{byte(i)}, Flags: i % 2 * protocol.PubFlagRedriven})
		Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	check := func(group string) {
		r := NewPeer(t, e).Subscribe(group, topic)
		for i := range uint16(4) {
			if m := r.Next(); m.Flags != i%2*protocol.MsgFlagRedriven {
				t.Errorf("message %d has flags %#x", m.Sequence, m.Flags)
			}
		}
	}
	check("g")
	MustClose(t, e)
	e = MustOpen(t, o)
	defer MustClose(t, e)
	check("h")
}
