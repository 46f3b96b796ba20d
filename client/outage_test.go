package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// An outage is a line at its begin and one at its end for each that it concerns, however many attempts there are.
func TestClient_LogsAnOutageOnce(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	var logged bytes.Buffer
	var refused atomic.Int64 // how many connections are still to be refused
	c := dialFake(t, b, WithLogger(slog.New(slog.NewTextHandler(&logged, nil))), WithBackoff(time.Millisecond, 2*time.Millisecond),
		WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if refused.Add(-1) >= 0 {
				return nil, errors.New("refused")
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}))
	p, err := c.NewProducer(testContext(t), "orders", ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	k := newTestConsumer(t, c, ConsumerOptions{})
	for _, n := range []int{1, 2} {
		if _, err := p.Send(testContext(t), Record{}); err != nil {
			t.Fatal(err)
		}
		eventually(t, b, "the consumer is there", func() bool { return len(b.subs) == n })
		if n == 1 {
			refused.Store(20)
			b.dropConnections()
		}
	}
	if err := errors.Join(p.Close(testContext(t)), k.Close(testContext(t)), c.Close()); err != nil {
		t.Fatal(err)
	}
	for _, owner := range []string{"producer=orders", "topic=orders group=billing"} {
		var lines []string
		for line := range strings.Lines(logged.String()) {
			if strings.Contains(line, owner) && !strings.Contains(line, "still no connection") { // on a busy machine
				lines = append(lines, line)
			}
		}
		if len(lines) != 2 || !strings.Contains(lines[0], "connection lost") || !strings.Contains(lines[1], "connected again") {
			t.Errorf("the log has of %s:\n%s", owner, strings.Join(lines, ""))
		}
	}
}
