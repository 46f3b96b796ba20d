package memory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const containerBytes = 512 * mib

// A container is a broker with every listener in a cgroup of 512 MiB, and a crowd of its clients.
type container struct {
	*scene
	group   cgroup
	dialTLS dialFunc

	// crowdCtx ends when the crowd leaves.
	crowdCtx context.Context
	endCrowd context.CancelFunc
	members  sync.WaitGroup
	// served and refused count requests.
	served, refused atomic.Int64
	failed          atomic.Bool
}

// startContainer starts a broker for a crowd on the port. It checks the peak when the test ends.
func startContainer(t *testing.T, p port, firstLimit int64) *container {
	options := everyListener(1, site.Config{})
	options.WebSocket = p.name == "websocket" // it lowers the limit on native connections
	c := new(container)
	if p.name == "tls" {
		c.dialTLS = offerTLS(t, options.Config)
	}
	c.group = newCgroup(t, firstLimit)
	c.scene = newScene(t, startIn(t, options, c.group))
	c.changeLimit(c.group, containerBytes, 480*mib)
	c.crowdCtx, c.endCrowd = context.WithCancel(c.ctx)
	go func(killed <-chan struct{}) {
		select {
		case <-killed:
			if c.crowdCtx.Err() == nil {
				c.cancel() // stock clients would retry for minutes
			}
		case <-c.crowdCtx.Done():
		}
	}(c.Broker().Exited())
	t.Cleanup(func() {
		c.dismissCrowd()
		peak := c.meters[0].sample()
		t.Logf("the peak is %v; %d served, %d refused", peak, c.served.Load(), c.refused.Load())
		if peak.total > containerBytes {
			t.Errorf("the broker and its sockets exceed %d MiB", containerBytes/mib)
		}
	})
	return c
}

// record counts the outcome of a request, and reports whether it was served. An error must be a clear refusal.
func (c *container) record(err error) (served bool) {
	switch {
	case c.crowdCtx.Err() != nil:
		return false
	case err == nil:
		c.served.Add(1)
	case errors.Is(err, errRefused), strings.Contains(err.Error(), "raise the broker's memory limit"):
		if c.refused.Add(1) == 1 {
			c.t.Log(err)
		}
	case !c.failed.Swap(true):
		c.t.Errorf("neither served nor clearly refused: %v", err)
	}
	return err == nil
}

// connect opens up to n connections. It stops at the first refusal.
func (c *container) connect(p port, n int) []rawConn {
	conns := make([]rawConn, n)
	dials, ctx := errgroup.WithContext(c.crowdCtx)
	dials.SetLimit(12) // a full port would evict some of 16 connections that have not logged in
	for i := 0; i < n && ctx.Err() == nil; i++ {
		dials.Go(func() error {
			conn, err := p.connect(c.crowdCtx, c)
			if err == nil {
				conns[i] = conn
			}
			return err
		})
	}
	if err := dials.Wait(); err != nil {
		// Kafka's protocol and gRPC have no response for this.
		if (p.name == "kafka" || p.name == "rocketmq") && strings.Contains(c.Broker().Log(), "connection refused: ") {
			err = fmt.Errorf("%w, as the log says: %w", errRefused, err)
		}
		c.record(err)
	}
	conns = slices.DeleteFunc(conns, func(conn rawConn) bool { return conn == nil })
	if len(conns) == 0 || c.t.Failed() {
		c.t.Fatalf("%d connections are open", len(conns))
	}
	return conns
}

// awaitResponses waits until n requests have been served or refused, and at least one served.
func (c *container) awaitResponses(n int) {
	await.Until(c.t, "the crowd is served", func() error {
		served, refused := c.served.Load(), c.refused.Load()
		err := fmt.Errorf("of %d requests, %d are served and %d refused", n, served, refused)
		if c.failed.Load() || c.ctx.Err() != nil {
			return await.Permanent(err)
		} else if served == 0 || served+refused < int64(n) {
			return err
		}
		return nil
	})
}

// dismissCrowd closes the crowd's connections.
func (c *container) dismissCrowd() {
	c.endCrowd()
	c.members.Wait()
}
