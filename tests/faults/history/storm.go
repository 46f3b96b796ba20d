package history

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	// stormClients start their handshakes at once. Before them, silentClients connect and send nothing.
	stormClients  = 1000
	silentClients = 50
	// stormAttempt is how long a client waits for one node.
	stormAttempt = 10 * time.Second
)

// handshakeStorm has a crowd connect to the leader's TLS ports while a step's fault begins. Each client that fails
// turns to the next node, and all must get in.
type handshakeStorm struct{}

func (handshakeStorm) String() string { return fmt.Sprint(stormClients, " TLS handshakes at once") }

func (handshakeStorm) prepare(*deployment, *replicaGroup) error { return nil }

func (handshakeStorm) begin(ctx context.Context, r *run, g *replicaGroup) (func(context.Context) error, error) {
	leader := g.lastLeader()
	address := func(client, attempt int) string {
		return certifiedPorts[client%len(certifiedPorts)].of(g.Nodes[(leader+attempt)%len(g.Nodes)])
	}
	storm, stop := context.WithCancel(r.sessions.ctx) // it outlasts this call, but not the run
	for client := range silentClients {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address(client, 0))
		if err != nil {
			stop()
			return nil, err
		}
		context.AfterFunc(storm, func() { _ = conn.Close() })
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: stormAttempt}, Config: r.site.security.certificates.trust()}
	var crowd errgroup.Group
	for client := range stormClients {
		crowd.Go(func() error {
			for attempt := 0; ; attempt++ {
				conn, err := dialer.DialContext(storm, "tcp", address(client, attempt))
				if err == nil {
					r.count(stormHandshakes, 1)
					_ = conn.Close() // the node may be dead by now
					return nil
				}
				if ctxtime.Sleep(storm, time.Second) != nil {
					return fmt.Errorf("a client did not get in after %d attempts: %w", attempt+1, err)
				}
			}
		})
	}
	return func(ctx context.Context) error {
		defer stop()
		defer context.AfterFunc(ctx, stop)()
		return crowd.Wait()
	}, nil
}
