package native

import (
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	library "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestLimit_EveryTransportNamesTheCause(t *testing.T) {
	t.Parallel()
	const cause = "connection limit reached (1 connections)"
	options := func(o *Options) {
		o.MaxConnections, o.AuthTimeout, o.Linger, o.WSAddr, o.WSOrigins = 1, await.Limit, await.Limit, "127.0.0.1:0", []string{"*"}
	}
	refuses := func(s *Server, secure *tls.Config, opts ...library.Option) {
		t.Helper()
		connectWS(t, s, secure)
		_, err := library.Dial(t.Context(), s.Addr().String(), append(opts, library.WithDialTimeout(await.Limit))...)
		var refusal *protocol.Error
		if !errors.As(err, &refusal) || !refusal.Code.Retriable() || refusal.RequestOp != protocol.OpConnect || !strings.Contains(refusal.Message, cause) {
			t.Errorf("client port: %v", err)
		}
		p := dialWS(t, s, secure, "")
		p.send(connectFrame("t"))
		_, _, err = p.conn.(*wsStream).ws.Read(t.Context())
		if websocket.CloseStatus(err) != websocket.StatusTryAgainLater || !strings.Contains(err.Error(), cause) {
			t.Errorf("WebSocket port: %v", err)
		}
		await.Equal(t, "the slots are free again", 0, s.connLimit.refusalsInProgress.Load)
		if st := s.Stats(); st.Connections != 1 || st.Rejected != 2 {
			t.Errorf("%+v", st)
		}
	}
	refuses(serve(t, newFakeEngine(1), options), nil)
	s, secure := serveTLS(t, newFakeEngine(1), options)
	refuses(s, secure, library.WithTLS(secure))
}

func TestLimit_OnlyAFewRefusedConnectionsStayOpen(t *testing.T) {
	t.Parallel()
	s, secure := serveTLS(t, newFakeEngine(1), func(o *Options) { o.MaxConnections, o.AuthTimeout = 1, time.Hour })
	connectTLS(t, s, secure)
	for range maxConcurrentRefusals {
		dial(t, s) // never begins its handshake
	}
	dial(t, s).expectEOF()
	if n := s.SetDescriptorBudget(2); n != 2 {
		t.Fatalf("the limit is %d, want 2", n)
	}
	connectTLS(t, s, secure) // the refused ones do not count against the limit
}

func TestLimit_TheReasonFitsAWebSocketCloseFrame(t *testing.T) {
	var l connLimit
	l.maxConns.Store(maxDescriptorBudget)
	if n := max(len(l.refusalText()), len(headroom.ConnectionRefusal)); n > 123 {
		t.Errorf("%d bytes", n)
	}
}
