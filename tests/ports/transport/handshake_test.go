package transport

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const handshakeFailedEvent = "event=client.tls_handshake_failed"

// startMessagePorts starts a broker with TLS, and returns the addresses of the ports that report failed handshakes.
func startMessagePorts(t *testing.T) (*site.Fixture, []string) {
	f, _ := startSecure(t, site.Options{Kafka: true, WebSocket: true, RocketMQ: true}, p384)
	n := f.Nodes[0]
	return f, []string{n.ClientAddr, n.WebSocketAddr, n.KafkaAddr, n.RocketMQAddr}
}

// countHandshakes returns the numbers of failed and of abandoned handshakes, on all ports together.
func countHandshakes(f *site.Fixture) (failed, abandoned int) {
	metrics := f.Metrics(0)
	for _, port := range []string{"network", "kafka", "rocketmq"} {
		failed += int(metrics.Sum("mortarmq_" + port + "_tls_failures_total"))
	}
	return failed, int(metrics.Sum("mortarmq_tls_handshakes_abandoned_total"))
}

// Healthy clients do this: a program exits while it connects, or the faster of two attempts ends the other.
func TestHandshake_AClientThatLeavesIsNoFailure(t *testing.T) {
	t.Parallel()
	hello := handshaketest.Hello()
	awaitResponse := func(t *testing.T, conn *net.TCPConn) {
		_, err := conn.Read(make([]byte, 1))
		check(t, err)
	}
	hangUp := func(t *testing.T, conn *net.TCPConn) {
		check(t, conn.CloseWrite())
		_, _ = io.Copy(io.Discard, conn) // the broker may close or reset the connection
	}
	reset := func(t *testing.T, conn *net.TCPConn) {
		check(t, conn.SetLinger(0))
		check(t, conn.Close())
	}
	type step = func(*testing.T, *net.TCPConn)
	for name, c := range map[string]struct {
		sent  []byte
		steps []step
	}{
		"within the hello":         {hello[:len(hello)/2], []step{hangUp}},
		"after the hello":          {hello, []step{hangUp}},
		"after the response":       {hello, []step{awaitResponse, hangUp}},
		"reset after the response": {hello, []step{awaitResponse, reset}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, addrs := startMessagePorts(t)
			for _, addr := range addrs {
				conn := handshaketest.Dial(t, addr)
				_, err := conn.Write(c.sent)
				check(t, err)
				for _, step := range c.steps {
					step(t, conn)
				}
			}
			await.Equal(t, "each connection is counted once", len(addrs), func() int {
				failed, abandoned := countHandshakes(f)
				if failed > 0 {
					t.Fatalf("%d handshakes were counted as failed", failed)
				}
				return abandoned
			})
			f.Stop(0)
			if log := f.Broker().Log(); strings.Contains(log, handshakeFailedEvent) {
				t.Errorf("a failure was logged:\n%s", log)
			}
		})
	}
}

func TestHandshake_AClientThatRejectsTheCertificateIsAFailure(t *testing.T) {
	t.Parallel()
	f, addrs := startMessagePorts(t)
	for _, addr := range addrs {
		conn := tls.Client(handshaketest.Dial(t, addr), &tls.Config{ServerName: f.Site.Host})
		if conn.Handshake() == nil {
			t.Fatalf("%s was trusted without its CA", addr)
		}
		_ = conn.Close()
	}
	await.Equal(t, "the failures are counted", [2]int{len(addrs), 0}, func() [2]int {
		failed, abandoned := countHandshakes(f)
		return [2]int{failed, abandoned}
	})
	await.True(t, "a failure is logged", func() bool { return strings.Contains(f.Broker().Log(), handshakeFailedEvent) })
}
