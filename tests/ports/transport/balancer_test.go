package transport

import (
	"bufio"
	"errors"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/fakebroker"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Clients know one address, as with a Kubernetes Service, and it led them to the leader. Then the leader loses its peers but keeps its clients.
func TestLoadBalancer_ClientsLeaveALeaderThatIsCutOff(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	network := cluster.NewNetwork()
	t.Cleanup(func() { check(t, network.Close()) })
	nodes := site.Start(t, site.Options{Nodes: 3, Via: network.Via, WebSocket: true})
	var tcpAddrs, wsAddrs []string
	for _, n := range nodes.Nodes {
		tcpAddrs, wsAddrs = append(tcpAddrs, n.ClientAddr), append(wsAddrs, n.WebSocketAddr)
	}
	old := nodes.Leader()
	tcp, ws := forward(t, tcpAddrs[old]), forward(t, wsAddrs...)

	c := site.Dial(t, tcp.Addr())
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	check(t, err)
	p, err := c.NewProducer(ctx, "t", client.ProducerOptions{})
	check(t, err)
	_, err = p.Send(ctx, client.Record{Value: []byte("before")})
	check(t, err)
	idle, err := site.Dial(t, tcp.Addr()).NewConsumer(ctx, "t", "g", client.ConsumerOptions{})
	check(t, err)
	awaitValue(t, idle, "before")
	awaitScript := consumeInJavaScript(t, "ws://"+ws.Addr(), "after")

	tcp.Route(tcpAddrs...)
	network.Isolate(old, true)
	began := time.Now()
	_, err = p.Send(ctx, client.Record{Value: []byte("after")})
	check(t, err)
	t.Logf("the producer recovered after %v", time.Since(began))
	awaitValue(t, idle, "after")
	awaitScript()
	t.Logf("the consumers recovered after %v", time.Since(began))
}

func forward(t *testing.T, targets ...string) *fakebroker.Forwarder {
	t.Helper()
	f, err := fakebroker.Forward(targets...)
	check(t, err)
	t.Cleanup(f.Close)
	return f
}

// awaitValue acknowledges messages until one has the value.
func awaitValue(t *testing.T, k *client.Consumer, value string) {
	t.Helper()
	for ctx := site.Context(t); ; {
		select {
		case m, open := <-k.Messages():
			if !open {
				t.Fatalf("the consumer ended: %v", k.Err())
			}
			_ = m.AckSync(ctx) // if it fails, the message is redelivered and skipped
			if string(m.Value) == value {
				return
			}
		case <-ctx.Done():
			t.Fatalf("%q was not delivered", value)
		}
	}
}

// consumeInJavaScript subscribes to topic t with the JavaScript client. wait returns when it has received the value.
func consumeInJavaScript(t *testing.T, url, value string) (wait func()) {
	t.Helper()
	cmd, err := harness.JavaScript(site.Context(t), filepath.Join("..", "..", "cluster", "testdata", "follow.mjs"), url,
		value)
	if errors.Is(err, exec.ErrNotFound) {
		return func() { t.Log("Node.js is not installed; the JavaScript client was not tested") }
	}
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	for lines := bufio.NewScanner(out); lines.Scan() && lines.Text() != "consuming"; {
	}
	return func() {
		if err := cmd.Wait(); err != nil {
			t.Errorf("the JavaScript consumer did not receive %q: %v", value, err)
		}
	}
}
