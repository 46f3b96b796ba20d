package native

import (
	"net"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestLimit_IdleUnauthenticatedConnectionsLockNobodyOut(t *testing.T) {
	t.Parallel()
	const limit = 2 * minConnsBeforeEviction
	options := func(o *Options) {
		o.MaxConnections, o.AuthTimeout, o.WSAddr, o.WSOrigins = limit, time.Hour, "127.0.0.1:0", []string{"*"}
	}
	check := func(t *testing.T, s *Server, addr net.Addr, login func() *peer) {
		before := login()
		for range 3 * limit {
			idle, err := net.Dial("tcp", addr.String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = idle.Close() })
		}
		awaitStats(t, s, "all are accepted", func(st Stats) bool { return st.Accepted+st.Rejected == 3*limit+1 })
		for _, p := range []*peer{before, login()} {
			p.send(bareFrame(protocol.OpPing))
			p.expectOK(protocol.OpPing)
		}
		if n := s.Stats().Connections; n > limit {
			t.Errorf("%d connections are open", n)
		}
	}
	t.Run("tcp", func(t *testing.T) {
		s := serve(t, newFakeEngine(1), options)
		check(t, s, s.Addr(), func() *peer { return connect(t, s) })
	})
	t.Run("tls", func(t *testing.T) {
		s, secure := serveTLS(t, newFakeEngine(1), options)
		check(t, s, s.Addr(), func() *peer { return connectTLS(t, s, secure) })
	})
	t.Run("websocket", func(t *testing.T) {
		s := serve(t, newFakeEngine(1), options)
		check(t, s, s.WSAddr(), func() *peer { return connectWS(t, s, nil) })
	})
}

func TestLimit_ALocalConnectionCountsBothOfItsEnds(t *testing.T) {
	t.Parallel()
	r := &accessRig{fakeEngine: newFakeEngine(1), t: t}
	r.srv = serve(t, r.fakeEngine, func(o *Options) { o.Handler, o.MaxConnections = r, 2 })
	local := r.login(transportHTTP, "")
	dial(t, r.srv).expectErr(protocol.CodeBackpressure, protocol.OpConnect)
	_ = local.conn.Close()
	awaitStats(t, r.srv, "it is closed", func(st Stats) bool { return st.Connections == 0 })
	r.login(transportTCP, "")
	r.login(transportTCP, "")
}
