package admin

import (
	"context"
	"errors"
	"io"
	"net/url"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// monitoredPaths together read the state of every part of the broker.
var monitoredPaths = []string{
	"/metrics", "/topics", "/readyz", "/nodes", "/features", "/debug/settings", "/api/v1/cluster", "/api/v1/memory",
	"/api/v1/connections", "/api/v1/latency/counters", "/api/v1/kafka-groups",
}

// pollPath requests a path until it has been served after healthy has ended. It accepts a port that is not open yet
// and an error status, but not a connection that closes without a response, which is the result of a handler's panic.
func pollPath(ctx, healthy context.Context, d *harness.Daemon, path string) error {
	for {
		wasHealthy := healthy.Err() != nil
		err := d.Fetch(path, io.Discard)
		var transportErr *url.Error
		switch {
		case err == nil && wasHealthy:
			return nil
		case ctx.Err() != nil:
			return errors.Join(ctx.Err(), err)
		case errors.As(err, &transportErr) && !errors.Is(err, syscall.ECONNREFUSED):
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// startWhilePolled starts a node that is down, and polls its admin port from the moment that it opens.
func startWhilePolled(t *testing.T, f *site.Fixture, id int) {
	f.Launch(id)
	d := f.Node(id)
	polling, ctx := errgroup.WithContext(site.Context(t))
	healthy, markHealthy := context.WithCancel(ctx)
	defer markHealthy()
	for _, path := range monitoredPaths {
		polling.Go(func() error { return pollPath(ctx, healthy, d, path) })
	}
	f.AwaitHealthy(id)
	markHealthy()
	harness.Check(t, polling.Wait())
}

// The admin port opens before the other parts exist, so it must not see one that is partly built. The fixture reports
// crashes and data races.
func TestAdminPort_RespondsWhileTheBrokerStarts(t *testing.T) {
	t.Parallel()
	const starts = 3
	for name, nodes := range map[string]int{"standalone": 1, "follower": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := site.Start(t, site.Options{Nodes: nodes, Kafka: true, RocketMQ: true, WebSocket: true})
			id := (f.Leader() + 1) % nodes
			for range starts {
				f.Kill(id)
				startWhilePolled(t, f, id)
			}
		})
	}
}
