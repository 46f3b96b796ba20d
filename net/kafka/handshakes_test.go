package kafka

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func TestTLS_WaitingForAPlaceDoesNotCountAgainstTheLoginTimeout(t *testing.T) {
	ca, o := testca.New(t), withUsers()
	o.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}
	o.Handshakes, o.LoginTimeout = handshake.NewGate(1), 300*time.Millisecond
	addr := startBroker(t, o).kafka.Addr().String()
	handshaketest.OutlastsTimeout(t, o.Handshakes, o.LoginTimeout, func() error {
		conn, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: ca.Pool})
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, &kmsg.ApiVersionsRequest{}, 1))
		_, err = conn.Read(make([]byte, 1))
		return err
	})
}
