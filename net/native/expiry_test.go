package native

import (
	"bufio"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/protocol"
)

// expiryRig's controller has a stopped clock. So the token brief is always accepted, and lasts a millisecond.
type expiryRig struct {
	*accessRig
	id    *testissuer.Issuer
	brief string
}

func newExpiryRig(t *testing.T, grace time.Duration) *expiryRig {
	r, end := &expiryRig{id: testissuer.New(t)}, time.Now().Truncate(time.Second)
	r.brief = r.id.Sign("shop", testissuer.Claims{"exp": end.Unix()})
	const all = `"publish": ["*"], "consume": ["*"], "admin": ["*"]`
	rules, err := access.Parse(r.id.AuthFile(testissuer.User("shop", all), testissuer.User("other", all)))
	if err != nil {
		t.Fatal(err)
	}
	r.accessRig = newAccessRig(t, nil, false, func(o *Options) {
		o.tokenRenewalGrace, o.Access = grace, access.New(access.Options{
			Rules: rules, Logger: slog.New(slog.DiscardHandler),
			Now: func() time.Time { return end.Add(-time.Millisecond) },
		})
	})
	r.access = r.srv.access
	go r.access.Run(t.Context(), "")
	await.Until(t, "the keys are loaded", func() error {
		_, err := r.access.Login([]byte(r.brief), access.Origin{})
		return err
	})
	return r
}

func (r *expiryRig) connect(token string) *peer {
	p, greeting := dial(r.t, r.srv), offered
	greeting.Features |= protocol.FeatureReauth
	p.send(wire(&protocol.Connect{Version: protocol.WireVersion2, Token: []byte(token)}))
	p.expect(greeting.AppendOK(nil))
	return p
}

func (r *expiryRig) reauth(p *peer, token string, want protocol.ErrorCode) {
	r.t.Helper()
	time.Sleep(reauthInterval)
	r.want(p, wire(&protocol.Reauth{Token: []byte(token)}), want)
}

func TestExpiry_ClosesConnectionsThatAreNotRenewed(t *testing.T) {
	t.Parallel()
	r := newExpiryRig(t, time.Millisecond)
	p := r.connect(r.brief)
	p.expectErr(protocol.CodeAuthFailed, 0)
	p.expectEOF()

	p = r.connect(r.id.Sign("shop", nil))
	r.reauth(p, r.brief, 0)
	p.expectErr(protocol.CodeTokenExpired, 0)
	p.expectEOF()
}

func TestExpiry_ASuspendedConnectionMayOnlySettleAndRenew(t *testing.T) {
	t.Parallel()
	r := newExpiryRig(t, time.Hour)
	p := r.connect(r.id.Sign("shop", nil))
	r.reauth(p, r.brief, 0)
	r.reauth(p, r.id.Sign("other", nil), denied)
	r.reauth(p, r.id.Sign("shop", testissuer.Claims{"aud": "other"}), denied)
	for _, o := range operations {
		want := protocol.CodeTokenExpired
		if o.allowed == anybody {
			want = 0
		}
		if code, reached := r.ask(p, o.frame); code != want || (want != 0 && len(reached) > 0) {
			t.Errorf("%s: got %v, and %d requests reached the engine", o.name, code, len(reached))
		}
	}
	c := r.srv.registry.list()[0]
	if c.Outstanding() <= port.OutboundPause {
		t.Error("deliveries go on")
	}
	r.reauth(p, r.id.Sign("shop", nil), 0)
	wait(t, "deliveries resume", r.writable)
	r.want(p, pubOrders, 0)
}

func TestKafkaDialer_ActsAsItsSessionUntilThatIsRevoked(t *testing.T) {
	t.Parallel()
	r := newAccessRig(t, tableUsers, false)
	session, _ := r.access.Login([]byte("publisher"), access.Origin{})
	conn, err := r.srv.KafkaDialer(session)(t.Context(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	p := &peer{t: t, conn: conn.(*net.UnixConn), r: bufio.NewReader(conn)}
	r.want(p, connectFrame("static"), 0)
	r.want(p, pubOrders, 0)
	r.want(p, subFrame(ordersID, "billing"), denied)
	r.setUsers(nil)
	p.expectErr(protocol.CodeAuthFailed, 0)
}
