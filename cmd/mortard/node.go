package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/client"
	"github.com/mortarmq/mortarmq/net/peer"
	"github.com/mortarmq/mortarmq/wal"
)

// node is this broker's part in a cluster: the node, and the transport that connects it to the others.
type node struct {
	*engine.Node
	transport *peer.Transport
}

// NewIngress implements client.Handler.
func (n node) NewIngress() client.Ingress { return n.Node.NewIngress() }

// openNode joins the cluster that the configuration names.
func openNode(ctx context.Context, c *Config, log *slog.Logger) (*node, error) {
	secret, err := c.secret()
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(c.PeerSecretFile); err == nil && info.Mode()&0o004 != 0 {
		log.Warn("every user of this machine can read the peers' secret: chmod o-r", "peer_secret_file", c.PeerSecretFile)
	}
	in := new(inbound)
	t, err := peer.New(peer.Options{
		Self: replicaID(c.NodeID), Addr: c.ListenPeer, Peers: c.others(), ClientAddrs: c.clientAddrs(), Name: nodeName, Secret: secret, TLS: c.PeerTLS,
		Identity: in.identity, Handler: in, Logger: log,
	})
	if err != nil {
		return nil, err
	}
	o := engine.NodeOptions{
		Engine: c.engineOptions(log), Self: replicaID(c.NodeID), Name: nodeName, Rank: c.rank(), Peers: t,
		Heartbeat: ms(c.LeaseHeartbeatMs), Lease: ms(c.LeaseMs), QuorumTimeout: ms(c.QuorumTimeoutMs),
		SoftGap: ms(c.FollowerSoftGapMs), SoftGapBytes: uint64(c.FollowerSoftGapBytes), HardGap: ms(c.FollowerHardGapMs),
		Rejoin: t.Reconnect,
	}
	for _, p := range c.Peers {
		o.Nodes = append(o.Nodes, engine.NodeInfo{ID: replicaID(p.NodeID), ClientAddr: p.ClientAddr})
	}
	n, err := engine.OpenNode(o)
	if err != nil {
		return nil, c.openError(err)
	}
	in.node.Store(n)
	if err := t.Start(ctx); err != nil {
		err = fmt.Errorf("%w (the address is listen_peer, --listen-peer)", err)
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		return nil, errors.Join(err, n.Close(ctx))
	}
	return &node{n, t}, nil
}

// openError says what keeps the node from its data directory.
func (c *Config) openError(err error) error {
	other := (*wal.OtherNodeError)(nil)
	if !errors.As(err, &other) {
		return fmt.Errorf("opening %s: %w", c.DataDir, err)
	}
	owner := nodeName(replica.NodeID(other.Node))
	return fmt.Errorf("data_dir: %s is that of node %s, and this is node %d: a data directory can't be handed on; "+
		"name this node's own, or an empty one, or set node_id to %s if that is who this node is", c.DataDir, owner, c.NodeID, owner)
}

func ms(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// close ends the node, then the transport: a leader that ends tells the others.
func (n *node) close(ctx context.Context) error {
	return errors.Join(n.Close(ctx), n.transport.Close())
}

// inbound hands what the transport delivers to the node. Nothing comes before the node is there: the transport starts
// later.
type inbound struct{ node atomic.Pointer[engine.Node] }

func (in *inbound) identity() peer.Identity {
	cluster, logs := in.node.Load().Identity()
	own := in.node.Load().FeatureLevels()[0]
	return peer.Identity{Cluster: cluster, Logs: uint16(logs), Level: uint8(own.Persisted), MaxLevel: uint8(own.Supported)}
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

// Message implements peer.Handler.
func (in *inbound) Message(from replica.NodeID, m *replica.Message) { in.node.Load().Message(from, m) }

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

// health is what /healthz says of a node of a cluster.
func (n *node) health() (ok bool, state string) {
	st := n.Status()
	if e := n.Engine(); e != nil {
		if ok, state = e.Healthy(); !ok {
			return ok, state
		}
		ok, state = clusterHealth(&st, state)
		return ok, state + alone(&st, ok, n.transport.Missing())
	}
	switch {
	case st.Failed:
		return false, "this node's data can't be opened: see its log"
	case st.Cluster == replica.ClusterID{}:
		return false, forming(n.transport.Missing())
	}
	return false, "recovering"
}

// forming is what /healthz says before there is a cluster; missing are the nodes without a connection.
func forming(missing []string) string {
	if len(missing) == 0 {
		return "forming the cluster with the other nodes"
	}
	return "waiting for the other nodes to form the cluster: " + strings.Join(missing, "; ")
}

// alone says which connections are missing where that may be why nobody leads, or can't go on.
func alone(st *engine.NodeStatus, healthy bool, missing []string) string {
	if healthy || len(missing) == 0 || st.Role != "leader" && st.LeaderAddr != "" {
		return ""
	}
	return ": " + strings.Join(missing, "; ")
}

// clusterHealth is what /healthz says of a node whose engine is well, with the disks that are nearly full.
func clusterHealth(st *engine.NodeStatus, serving string) (ok bool, state string) {
	ok, state = roleHealth(st, serving)
	if full := st.FullDisks.List(); len(full) > 0 {
		names := make([]string, len(full))
		for i, id := range full {
			names[i] = nodeName(id)
		}
		state += "; disks nearly full: " + strings.Join(names, ", ")
	}
	return ok, state
}

// roleHealth is what /healthz says of a node whose engine is well, which itself says serving. A node that doesn't count, or lacks
// what was committed without it, is not healthy: who restarts the nodes one by one must wait until it can stand in for the next.
func roleHealth(st *engine.NodeStatus, serving string) (ok bool, state string) {
	switch {
	case st.Frozen:
		return false, "this node has not run for a while: it was suspended, or its disk hangs"
	case st.Failed:
		return false, "this node's disk has failed, or data on it can't be served: it neither leads nor votes until it is restarted; see its log"
	case st.Stalled:
		return false, "this node's disk has not completed a write for long"
	case st.Diverged:
		return false, "this node and its leader have committed different things (0x6009): see docs/operations.md"
	case st.Serving:
		return true, fmt.Sprintf("leader of epoch %d, quorum %s, %s", st.Epoch, quorum(st.Quorum), serving)
	case st.Role == "leader":
		state := fmt.Sprintf("leader of epoch %d without a majority: read only", st.Epoch)
		if _, damaged, ok := strings.Cut(serving, ", except "); ok {
			state += ", except " + damaged
		}
		return false, state
	case st.Standing != replica.Voter && st.LeaderAddr == "":
		return false, fmt.Sprintf("catching up as a %s: no leader is known", st.Standing)
	case st.LeaderAddr == "":
		return false, "no leader is known"
	case st.Standing != replica.Voter, st.Behind:
		return false, fmt.Sprintf("catching up as a %s: follows node %s in epoch %d", st.Standing, st.LeaderName, st.Epoch)
	}
	return true, fmt.Sprintf("follows node %s in epoch %d as a %s", st.LeaderName, st.Epoch, st.Standing)
}

func quorum(q replica.QuorumState) admin.QuorumState { return admin.QuorumState(q) }

// count adds the figures that are there without an engine, too.
func (n *node) count(snap *admin.Snapshot) {
	lanes, refused := n.transport.Stats()
	snap.Peers = append(peerCounters(lanes, refused), diskCounters(n.Disks())...)
}

// complete adds what only a cluster has to the picture.
func (n *node) complete(snap *admin.Snapshot) {
	n.count(snap)
	st := n.Status()
	snap.LeaderID = -1
	if id, err := strconv.Atoi(st.LeaderName); err == nil {
		snap.LeaderID, snap.LeaderAddr = id, st.LeaderAddr
	}
	snap.NoMajority = st.Role == "leader" && !st.Serving
	snap.Quorum = max(snap.Quorum, quorum(st.Quorum))
	snap.Coord.Epoch = uint32(st.Epoch)
}
