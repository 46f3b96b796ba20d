package native

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestTLS_WaitingForAPlaceDoesNotCountAgainstTheTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 300 * time.Millisecond
	gate := handshake.NewGate(1)
	s, config := serveTLS(t, newFakeEngine(1), func(o *Options) {
		o.Handshakes, o.AuthTimeout, o.WSAddr = gate, timeout, "127.0.0.1:0"
	})
	requests := map[net.Addr][]byte{s.Addr(): connectFrame("t"), s.WSAddr(): []byte("GET / HTTP/1.0\r\n\r\n")}
	for addr, request := range requests {
		handshaketest.OutlastsTimeout(t, gate, timeout, func() error {
			conn, err := tls.Dial("tcp", addr.String(), config)
			if err != nil {
				return err
			}
			defer conn.Close()
			conn.Write(request)
			_, err = conn.Read(make([]byte, 1))
			return err
		})
	}
}

func TestTLS_SilentConnectionsAreEvictedBeforeAnOlderOneThatWaits(t *testing.T) {
	t.Parallel()
	gate := handshake.NewGate(1)
	s, _ := serveTLS(t, newFakeEngine(1), func(o *Options) {
		o.Handshakes, o.AuthTimeout, o.MaxConnections = gate, time.Hour, 2*minConnsBeforeEviction
	})
	release := handshaketest.Occupy(t, gate)
	waiting := handshaketest.Dial(t, s.Addr().String())
	waiting.Write(handshaketest.Hello())
	await.True(t, "the handshake waits", func() bool { return gate.Stats().Waiting == 1 })
	var silent []net.Conn
	for range 3 * minConnsBeforeEviction {
		silent = append(silent, handshaketest.Dial(t, s.Addr().String()))
	}
	if _, err := silent[0].Read(make([]byte, 1)); err == nil {
		t.Fatal("the oldest silent connection was not closed")
	}
	release()
	if _, err := waiting.Read(make([]byte, 1)); err != nil {
		t.Errorf("the waiting connection got no response: %v", err)
	}
}
