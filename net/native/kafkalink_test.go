package native

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestKafkaLink_OnlyTheLinksTokenSpeaksForOthers(t *testing.T) {
	t.Parallel()
	var served atomic.Int32
	digests := func(token string) []access.Digest { return []access.Digest{sha256.Sum256([]byte(token))} }
	rules := access.New(access.Options{
		TokenDigests: digests("static"), LinkDigests: digests("link"), Logger: slog.New(slog.DiscardHandler),
	})
	r := newAccessRig(t, nil, false, func(o *Options) {
		o.Access = rules
		o.KafkaLink = func(context.Context, *access.Session, protocol.KafkaLink) ([]byte, error) {
			served.Add(1)
			return nil, nil
		}
	})
	r.access = rules
	link := r.login(transportTCP, "link")
	r.setUsers(tableUsers) // a reload must not revoke the link
	for _, user := range append(slices.Sorted(maps.Keys(tableUsers)), "static", "link") {
		p := link
		if user != "link" {
			p = r.login(transportTCP, user)
		}
		for kind := range protocol.KafkaLinkChange + 1 {
			allowed := "operator almostRoot root static"
			if kind >= protocol.KafkaLinkReport {
				allowed = "link"
			}
			want, wantServed := protocol.CodeAccessDenied, int32(0)
			if slices.Contains(strings.Fields(allowed), user) {
				want, wantServed = 0, 1
			}
			code, _ := r.ask(p, wire(&protocol.KafkaLink{Kind: kind}))
			if n := served.Swap(0); code != want || n != wantServed {
				t.Errorf("%s, kind %d: got %s and %d requests served, want %s", user, kind, code.Name(), n, want.Name())
			}
		}
	}
	rules.SetLinkDigests(digests("next"))
	if code, _ := r.ask(link, wire(&protocol.KafkaLink{Kind: protocol.KafkaLinkReport})); code == 0 {
		t.Error("a session outlasts the replacement of its token")
	}
	rules.SetLinkDigests(digests("link"))
	for _, o := range operations {
		if o.allowed == anybody {
			continue
		}
		if code, _ := r.ask(link, o.frame); code != protocol.CodeAccessDenied {
			t.Errorf("the link's token may %s: %s", o.name, code.Name())
		}
	}
}
