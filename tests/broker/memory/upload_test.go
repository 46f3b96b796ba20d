package memory

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// bytesBeforeGate is what a connection may send before its uploadGate opens.
const bytesBeforeGate = 300_000

// uploadGate stops connections in the middle of a large request, until opened is closed.
type uploadGate struct {
	opened  chan struct{}
	reached atomic.Int64
}

type gatedConn struct {
	net.Conn
	gate *uploadGate
	sent int
}

func (g *uploadGate) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := plainDial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &gatedConn{Conn: c, gate: g}, nil
}

func (c *gatedConn) Write(p []byte) (int, error) {
	allowed := bytesBeforeGate - c.sent
	c.sent += len(p)
	if allowed < 0 || allowed >= len(p) {
		return c.Conn.Write(p)
	}
	c.gate.reached.Add(1)
	if n, err := c.Conn.Write(p[:allowed]); err != nil {
		return n, err
	}
	<-c.gate.opened
	n, err := c.Conn.Write(p[allowed:])
	return allowed + n, err
}

func TestUploads_SlowOnesDelayNoPublishOnAnyListener(t *testing.T) {
	const uploaders = 13
	for _, crowded := range listeners {
		if crowded.name == "share" { // it publishes as "kafka" does
			continue
		}
		t.Run(crowded.name, func(t *testing.T) {
			s := newScene(t, site.Start(t, everyListener(1, site.Config{"memory_limit_bytes": 480 * mib})))
			s.publishBesideUploads(crowded, uploaders)
		})
	}
}

func slowUploads(c *container, p port, n int) { c.publishBesideUploads(p.listener, int64(n)) }

// publishBesideUploads expects that no publish waits while uploads to one listener are stalled.
func (s *scene) publishBesideUploads(crowded listener, uploaders int64) {
	t := s.t
	s.createTopic("bulk")
	s.createTopic("quiet")
	gate := uploadGate{opened: make(chan struct{})}
	var uploads sync.WaitGroup
	defer uploads.Wait()
	defer close(gate.opened)
	value := filler[:min(4_300_000, crowded.maxValue)]
	for range uploaders {
		uploads.Go(func() {
			if err := s.user(crowded, 0, gate.dial).publish(s.ctx, "bulk", value); err != nil {
				t.Error(err)
			}
		})
	}
	await.True(t, "all uploads have begun", func() bool {
		return gate.reached.Load() >= uploaders && s.report(0).BudgetsUsedBytes >= uploaders*bytesBeforeGate
	})
	for _, l := range listeners {
		check(t, s.user(l, 0, plainDial).publish(s.ctx, "quiet", filler[:500_000]))
	}
	// A refusal that a client has retried counts as a wait. Kafka's uploaders wait only for each other.
	for _, b := range s.report(0).Budgets {
		if b.Waits > 0 && b.Name != "kafka_huge_produce" {
			t.Errorf("a client had to wait: %+v", b)
		}
	}
}
