package native

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestIdentify_NeedsALoginHasNoResponseAndIsMadePrintable(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	p := r.login(transportTCP, "member")
	for name, want := range map[string]string{"billing@web": "billing@web", "a\x1b\xffb": "a\uFFFD\uFFFDb", "": ""} {
		r.want(p, protocol.AppendPing(wire(&protocol.Identify{Name: name})), 0)
		if c := r.srv.Connections()[0]; c.Client != want || c.User != "member" {
			t.Errorf("%q: got %+v", name, c)
		}
	}
	// Before CONNECT, no operation of version 2 is known.
	r.want(dial(t, r.srv), wire(&protocol.Identify{Name: "early"}), protocol.CodeUnknownOp)
}
