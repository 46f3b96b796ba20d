package coord

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// ledgerCommitted is what a loop reports when a ledger record commits while the coordinator waits for one.
func (b *bench) ledgerCommitted() {
	b.c.loopHost.RequestPause()
	b.c.runTurn()
}

func TestSub_IsAnsweredWhenTheGroupsStartIsCommitted(t *testing.T) {
	b, c := withTopic(t, 1)
	b.d.starting = true
	first := b.send(c, sub("g", 1))
	b.commit()
	second := b.send(c, sub("g", 1))
	b.ledgerCommitted()
	if c.answers[first] != "" || c.answers[second] != "" {
		t.Fatalf("answered before the start: %q, %q", c.answers[first], c.answers[second])
	}
	b.d.starting = false
	b.ledgerCommitted()
	b.commit()
	b.want("first", c.answers[first], "OK SUB sub=1")
	b.want("second", c.answers[second], "OK SUB sub=2")
}

func TestSub_ThatWaitsForAStartIsAnsweredIfThereIsNone(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(b *bench, c *stubClient)
		want string
	}{
		"failed journal": {func(b *bench, _ *stubClient) { b.c.LogFailed("write error"); b.c.runTurn() }, "ERR 0x2003"},
		"deleted topic":  {func(b *bench, c *stubClient) { b.do(c, declare("t", 0, protocol.DeclareFlagDelete)) }, "ERR 0x0008"},
	} {
		b, cl := withTopic(t, 1)
		b.d.starting = true
		req := b.send(cl, sub("g", 1))
		b.commit()
		c.end(b, cl)
		b.want(name, cl.answers[req], c.want)
		if len(b.c.membership.groupsAwaitingStart)+len(b.c.membership.subsByUniqueID)+len(b.c.sessions.parkedRequests) != 0 {
			t.Errorf("%s: something is left over", name)
		}
	}
}
