package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/native"
	"github.com/mortarmq/mortarmq/net/peer"
	"github.com/mortarmq/mortarmq/wal"
)

var (
	_ port.ScatterSender = (*peer.Transport)(nil)
)

// maxBulkQueueBytes is enough to keep a catch-up at its full rate.
const maxBulkQueueBytes = 8 << 20

// node is this broker's part in a cluster: the node, and the transport that connects it to the others.
type node struct {
	*cluster.Node
	id        replica.NodeID
	transport *peer.Transport
	rules     rulesDigest
	rack      string
	stops     *stopReservation
}

// NewIngress implements native.Handler.
func (n *node) NewIngress() native.Ingress { return n.Node.NewIngress() }

// openNode joins the cluster that the configuration names. The node reports the health of s to its peers, and s
// serves their calls.
func openNode(ctx context.Context, c *config.Config, s *source, users *access.Controller,
	log *slog.Logger) (*node, error) {
	secret, err := c.Secret()
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(c.PeerSecretFile); err == nil && info.Mode()&0o004 != 0 {
		log.Warn("the peer secret is world-readable; run chmod o-r on it", logevent.ConfigSecretReadable.Attr(), "peer_secret_file", c.PeerSecretFile)
	}
	in, rules := new(inbound), rulesDigest{users, secret}
	healthy := func() bool { ok, _ := s.Healthy(); return ok }
	stops := &stopReservation{now: time.Now, stopping: &s.stopping}
	t, err := peer.New(peer.Options{
		Self: config.ReplicaID(c.NodeID), Addr: c.ListenPeer, Peers: c.Others(), ClientAddrs: c.ClientAddrs(),
		Name: config.NodeName, Secret: secret, TLS: c.EncryptsPeers(), Serve: rules.serve(stops.serve(s.serveCall)),
		Identity: in.identity, Healthy: healthy, Handler: in, Logger: log,
		Unreleased: s.memory.peerReceiveBytes(), LogQueue: s.memory.peerSendBytes(),
		BulkQueue: min(s.memory.peerSendBytes(), maxBulkQueueBytes),
	})
	if err != nil {
		return nil, err
	}
	stops.peers = t
	o := cluster.NodeOptions{
		Engine: s.memory.engineOptions(c), Self: config.ReplicaID(c.NodeID), Name: config.NodeName, Rank: c.Rank(), Peers: t,
		Heartbeat: ms(c.LeaseHeartbeatMs), Lease: ms(c.LeaseMs), QuorumTimeout: ms(c.QuorumTimeoutMs),
		SoftGap: ms(c.FollowerSoftGapMs), SoftGapBytes: uint64(c.FollowerSoftGapBytes), HardGap: ms(c.FollowerHardGapMs),
		OffloadBytes: c.FollowerOffloadBytes, Rejoin: t.Reconnect, Nodes: c.NodeInfos(), DefaultShards: c.NewShards(),
		PrepareTransfer: s.recallShareWorkers,
	}
	o.Engine.FixedCountUser, o.Engine.Latency = s.fixedCountUser, s.diagnostics.latency
	n, err := cluster.OpenNode(o)
	if err != nil {
		return nil, openError(c, err)
	}
	in.node.Store(n)
	if err := startInRole(ctx, "peer", t.Start); err != nil {
		err = fmt.Errorf("%w (the address is listen_peer, --listen-peer)", err)
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		return nil, errors.Join(err, n.Close(ctx))
	}
	return &node{n, o.Self, t, rules, c.Rack, stops}, nil
}

// openError says what keeps the node from its data directory.
func openError(c *config.Config, err error) error {
	other := (*wal.OtherNodeError)(nil)
	if !errors.As(err, &other) {
		return fmt.Errorf("opening %s: %w", c.DataDir, err)
	}
	owner := config.NodeName(replica.NodeID(other.Node))
	return fmt.Errorf("data_dir: %s belongs to node %s, and this is node %d: nodes cannot exchange data directories; "+
		"use this node's directory or an empty one, or set node_id to %s if the id is wrong", c.DataDir, owner, c.NodeID, owner)
}

func ms(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// Close stops the node, then the transport: a leader notifies its peers when it stops.
func (n *node) Close(ctx context.Context) error {
	return errors.Join(n.Node.Close(ctx), n.transport.Close())
}

// inbound hands what the transport delivers to the node. Nothing comes before the node is there: the transport starts
// later.
type inbound struct{ node atomic.Pointer[cluster.Node] }

func (in *inbound) identity() peer.Identity {
	id, logs := in.node.Load().Identity()
	own := in.node.Load().FeatureLevels()[0]
	return peer.Identity{Cluster: id, Logs: uint16(logs), Level: uint8(own.Persisted), MaxLevel: uint8(own.Supported)}
}

// Connected implements peer.Handler, as the methods below do.
func (in *inbound) Connected(from replica.NodeID, lane peerwire.Lane, _ peer.Peer) {
	in.node.Load().Connected(from, lane)
}

// Disconnected implements peer.Handler.
func (in *inbound) Disconnected(from replica.NodeID, lane peerwire.Lane, _ error) {
	in.node.Load().Disconnected(from, lane)
}

// Writable implements peer.Handler.
func (in *inbound) Writable(to replica.NodeID, lane peerwire.Lane) { in.node.Load().Writable(to, lane) }

// LogLinkConnected implements peer.Handler.
func (in *inbound) LogLinkConnected(from replica.NodeID, link peerwire.LogLink) {
	in.node.Load().LogLinkConnected(from, link)
}

// LogLinkWritable implements peer.Handler.
func (in *inbound) LogLinkWritable(to replica.NodeID, link peerwire.LogLink) {
	in.node.Load().LogLinkWritable(to, link)
}

// Message implements peer.Handler.
func (in *inbound) Message(from replica.NodeID, m *replica.Message) { in.node.Load().Message(from, m) }

// Clock implements peer.ClockHandler.
func (in *inbound) Clock(from replica.NodeID, c peerwire.Clock) { in.node.Load().Clock(from, c) }

// Append implements peer.Handler.
func (in *inbound) Append(from replica.NodeID, a *peerwire.Append, p peerwire.Payload) {
	in.node.Load().Append(from, a, p)
}

// Flushed implements peer.Handler.
func (in *inbound) Flushed(from replica.NodeID, f *peerwire.Flushed) { in.node.Load().Flushed(from, f) }

// Reject implements peer.Handler.
func (in *inbound) Reject(from replica.NodeID, r *peerwire.Reject) { in.node.Load().Reject(from, r) }

// Bulk implements peer.Handler.
func (in *inbound) Bulk(from replica.NodeID, f peerwire.BulkFrame, p peerwire.Payload) {
	in.node.Load().Bulk(from, f, p)
}
