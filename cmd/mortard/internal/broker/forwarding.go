package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/net/peer"
)

const (
	forwardingInterval = 30 * time.Second
	// forwardingGrace covers a node that is stopping, but whose last report said healthy.
	forwardingGrace = 4 * time.Second
)

// forwardingHandshakes paces this node's own crowd: after a failover, all its gateway sessions dial the new leader.
var forwardingHandshakes = handshake.Shared.NewQueue()

// dialBroker connects to another broker's client port, with TLS if this node's own port has it.
func dialBroker(ctx context.Context, secure *config.TLS, addr string) (net.Conn, error) {
	if secure == nil {
		return netdial.Dialer{}.Dial(ctx, addr)
	}
	return forwardingHandshakes.Dial(ctx, addr, secure.Forwarding())
}

// newForwardingCheck tests the TLS connections that this node needs to forward requests. It tests those to followers
// too, so that a problem shows before a failover does.
func newForwardingCheck(secure *config.TLS, peers func() []config.Peer, log *slog.Logger) *peerCheck {
	return &peerCheck{
		interval: forwardingInterval, grace: forwardingGrace,
		applies: func(n peer.Neighbor) bool { return n.Status != nil && n.Status.Healthy },
		test: func(ctx context.Context, id replica.NodeID) (string, error) {
			all := peers()
			p := all[slices.IndexFunc(all, func(p config.Peer) bool { return config.ReplicaID(p.NodeID) == id })]
			conn, err := dialBroker(ctx, secure, p.ClientAddr)
			if err == nil {
				err = awaitAcceptance(ctx, conn.(*tls.Conn))
			}
			if err != nil {
				return fmt.Sprintf("cannot forward requests to node %d: %s", p.NodeID, forwardingAdvice(err)), err
			}
			return "", nil
		},
		log: func(problem string, err error) { log.Warn(problem, logevent.ForwardingFailed.Attr(), "error", err) },
	}
}

// awaitAcceptance closes conn, and returns an error if the server has refused its certificate. In TLS 1.3 that comes
// after the client's side of the handshake is complete.
func awaitAcceptance(ctx context.Context, conn *tls.Conn) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.CloseWrite() // the read reports the reason
	if _, err := io.Copy(io.Discard, conn); isTLSAlert(err) {
		return err
	}
	return nil
}

// isTLSAlert reports whether the other end has refused a handshake. crypto/tls exports no type for that.
func isTLSAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// forwardingAdvice describes a failed connection without the ports and times that would change the health text.
func forwardingAdvice(err error) string {
	invalid, isInvalid := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case isTLSAlert(err):
		return "it refuses this node's client certificate (see tls_forward_cert_file)"
	case !isInvalid:
		return "no TLS connection to its client_addr"
	}
	name := fmt.Sprintf("its certificate %.80q", invalid.UnverifiedCertificates[0].Subject)
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return name + " is from an unknown CA (set tls_ca_file)"
	case errors.As(err, new(x509.HostnameError)):
		return name + " does not cover its client_addr"
	}
	return name + " is expired or otherwise invalid"
}
