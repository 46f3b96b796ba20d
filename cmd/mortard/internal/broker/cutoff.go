package broker

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/net/peer"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// relayCheckTimeout bounds a relayCheck's pings, and relayCheckLifetime is how long their result is reused.
	relayCheckTimeout  = time.Second
	relayCheckLifetime = time.Second
)

func (n *node) isLeaderless() bool { return n.View().Leader < 0 }

// isCutOff reports whether the node knows no leader that serves, although the other nodes may have one.
func (n *node) isCutOff() bool {
	// A leaderless node that has a referral names itself: it has won an election, but does not serve.
	return n.isLeaderless() && othersMayServe(n.transport.Neighbors(), n.Status().ReferralName != "")
}

// othersMayServe reports whether the neighbors may have a leader that this node cannot hear from. It is false during an
// election in which this node can take part, however long that takes.
func othersMayServe(neighbors []peer.Neighbor, wonElection bool) bool {
	connected, anyHealthy := 0, false
	for _, n := range neighbors {
		if n.Connected {
			connected++
			anyHealthy = anyHealthy || (n.Status != nil && n.Status.Healthy)
		}
	}
	switch connected {
	case len(neighbors):
		return false
	case 0:
		return true
	default:
		return anyHealthy && !wonElection // a healthy neighbor has a leader
	}
}

// relayCheck finds out whether the HTTP API and the RocketMQ listener are cut off from the leader. They relay through
// the other nodes' client ports, which may work although the peer links do not. Any goroutine may use it.
type relayCheck struct {
	source *source
	secure *config.TLS

	mu           sync.Mutex
	checkedAt    time.Time
	portsRespond bool
}

// isCutOff sends nothing unless the node itself is cut off. It may then block for relayCheckTimeout.
func (r *relayCheck) isCutOff() bool {
	n := r.source.clusterNode()
	if n == nil || !n.isCutOff() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.checkedAt) >= relayCheckLifetime {
		r.portsRespond = r.pingOtherNodes()
		r.checkedAt = time.Now()
	}
	return !r.portsRespond
}

// pingOtherNodes reports whether the client ports of all other nodes respond. Any of them may be the leader's.
func (r *relayCheck) pingOtherNodes() bool {
	ctx, cancel := context.WithTimeout(context.Background(), relayCheckTimeout)
	defer cancel()
	return !slices.ContainsFunc(r.source.currentPeers(), func(p config.Peer) bool {
		return p.NodeID != r.source.nodeID && r.ping(ctx, p.ClientAddr) != nil
	})
}

// ping waits for the response to a PING, which needs no login. A connection alone may reach only a proxy.
func (r *relayCheck) ping(ctx context.Context, addr string) error {
	conn, err := dialBroker(ctx, r.secure, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline) // a closed connection fails the write
	if _, err := conn.Write(protocol.AppendPing(nil)); err != nil {
		return err
	}
	_, err = io.ReadFull(conn, make([]byte, len(protocol.AppendOKEmpty(nil, protocol.OpPing))))
	return err
}
