package config

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/net/peer"
)

const (
	// maxNodeID is the largest node_id in a cluster. replica.NodeID adds one, because it reserves 0.
	maxNodeID = 65534
	// minSecret and maxSecret bound the peer secret, in bytes. A shorter one could be guessed from a handshake.
	minSecret = 16
	maxSecret = 4096
	// maxClusterMs bounds every timeout of the cluster.
	maxClusterMs = 3600 * 1000
)

// Clustered reports whether the broker is a cluster node.
func (c *Config) Clustered() bool { return len(c.Peers) > 0 }

// ReplicaID converts a node_id to replication's id.
func ReplicaID(nodeID int) replica.NodeID { return replica.NodeID(nodeID + 1) }

// NodeName formats replication's id as the node_id that users know.
func NodeName(id replica.NodeID) string { return strconv.Itoa(int(id) - 1) }

// nodeIDs returns every node of the cluster, ascending.
func (c *Config) nodeIDs() []replica.NodeID {
	ids := make([]replica.NodeID, len(c.Peers))
	for i, p := range c.Peers {
		ids[i] = ReplicaID(p.NodeID)
	}
	slices.Sort(ids)
	return ids
}

// Others returns the peer addresses of the other nodes.
func (c *Config) Others() map[replica.NodeID]string {
	addrs := make(map[replica.NodeID]string)
	for _, p := range c.Peers {
		if p.NodeID != c.NodeID {
			addrs[ReplicaID(p.NodeID)] = p.Addr
		}
	}
	return addrs
}

// ClientAddrs returns the client address of every node.
func (c *Config) ClientAddrs() map[replica.NodeID]string {
	addrs := make(map[replica.NodeID]string, len(c.Peers))
	for _, p := range c.Peers {
		addrs[ReplicaID(p.NodeID)] = p.ClientAddr
	}
	return addrs
}

// Rank returns this node's position among the preferred leaders.
func (c *Config) Rank() int { return max(slices.Index(c.preferredLeaders(), c.NodeID), 0) }

// Successors returns the node_ids of the other nodes, the preferred leader first.
func (c *Config) Successors() []int {
	return slices.DeleteFunc(c.preferredLeaders(), func(id int) bool { return id == c.NodeID })
}

// preferredLeaders returns all node_ids: leader_priority first, then the order of peers.
func (c *Config) preferredLeaders() []int {
	order := slices.Clone(c.LeaderPriority)
	for _, p := range c.Peers {
		if !slices.Contains(order, p.NodeID) {
			order = append(order, p.NodeID)
		}
	}
	return order
}

// Secret reads the peer secret, or returns nil if there is none. Surrounding white space is ignored, since editors add
// it. The file is not decoded, because nodes of every version must derive the same secret from it.
func (c *Config) Secret() ([]byte, error) {
	if c.PeerSecretFile == "" {
		return nil, nil
	}
	raw, err := textio.ReadRawSecret(c.PeerSecretFile)
	if err != nil {
		return nil, fmt.Errorf("peer_secret_file: %w", err)
	}
	text := bytes.TrimSpace(raw)
	if len(text) < minSecret || len(text) > maxSecret {
		return nil, fmt.Errorf("peer_secret_file: %s holds a secret of %d bytes: use %d to %d, "+
			"the same on all nodes (openssl rand -hex 32)",
			c.PeerSecretFile, len(text), minSecret, maxSecret)
	}
	return text, nil
}

// secretWarnings reports what an editor may have added to the secret, making it differ from other nodes' copies.
func (c *Config) secretWarnings() []string {
	if info, err := os.Stat(c.PeerSecretFile); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	raw, err := textio.ReadRawSecret(c.PeerSecretFile)
	if err != nil {
		return nil
	}
	var extra string
	text, err := textio.Decode(raw)
	text = bytes.TrimSpace(text)
	switch {
	case err != nil || !textio.IsText(text):
		return nil // a binary secret
	case bytes.Contains(text, []byte("\n")):
		extra = "several lines"
	case !bytes.Equal(text, bytes.TrimSpace(raw)):
		extra = "a byte order mark"
	default:
		return nil
	}
	return []string{fmt.Sprintf("peer_secret_file %s has %s; all of it is part of the secret, "+
		"so every node needs a byte-for-byte copy", c.PeerSecretFile, extra)}
}

// checkCluster reports every problem with the cluster settings.
func (c *Config) checkCluster() []error {
	errs := c.checkTimeouts()
	if !c.Clustered() {
		if len(c.LeaderPriority) > 0 {
			errs = append(errs,
				errors.New("leader_priority is set, but peers is not: remove it for a standalone broker"))
		}
		if c.PeerSecretFile != "" {
			errs = append(errs,
				errors.New("peer_secret_file is set, but peers is not: leave it out, or list all nodes in peers"))
		}
		if c.PeerTLS == True {
			errs = append(errs, errors.New("peer_tls is set, but peers is not: leave it out, "+
				"or list all nodes in peers (for client TLS, use tls_cert_file)"))
		}
		return errs
	}
	errs = append(errs, c.checkPeers()...)
	for _, l := range []struct{ key, addr string }{{"listen_client", c.ListenClient}, {"listen_admin", c.ListenAdmin},
		{"listen_ws", c.ListenWS}} {
		if clash(c.ListenPeer, l.addr) {
			errs = append(errs, fmt.Errorf("listen_peer is %q and %s %q: use two ports", c.ListenPeer, l.key, l.addr))
		}
	}
	for i, id := range c.LeaderPriority {
		if !slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.NodeID == id }) {
			errs = append(errs,
				fmt.Errorf("leader_priority[%d] is %d, which is not the node_id of one of the peers", i, id))
		}
		if slices.Index(c.LeaderPriority, id) != i {
			errs = append(errs, fmt.Errorf("leader_priority names node %d twice", id))
		}
	}
	if _, err := c.Secret(); err != nil {
		errs = append(errs, err)
	}
	if c.PeerSecretFile == "" {
		open := []string{}
		for i, p := range c.Peers {
			if !peer.Loopback(p.Addr) {
				open = append(open, fmt.Sprintf("peers[%d].addr is %q", i, p.Addr))
			}
		}
		if len(open) == 0 && !peer.Loopback(c.ListenPeer) {
			open = append(open, fmt.Sprintf("listen_peer is %q", c.ListenPeer))
		}
		if len(open) > 0 {
			errs = append(errs, fmt.Errorf(
				"%s, which others can reach, and there is no peer_secret_file, so anybody could join the cluster: "+
					"set it to a file with a secret that all nodes share (openssl rand -hex 32), or use 127.0.0.1",
				open[0]))
		}
	}
	return errs
}

// checkPeers reports every problem with peers itself.
func (c *Config) checkPeers() []error {
	var errs []error
	if len(c.Peers) != replica.MaxNodes && len(c.Peers) != 1 { // for a single peer, see  in engine
		errs = append(errs, fmt.Errorf("peers names %d nodes: a cluster has %d, this one among them",
			len(c.Peers), replica.MaxNodes))
	}
	if !slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.NodeID == c.NodeID }) {
		errs = append(errs, fmt.Errorf(
			"peers does not name this node, whose node_id is %d: name all nodes, the same on each", c.NodeID))
	}
	seen := make(map[string]string)
	once := func(i int, key, value string) {
		at := fmt.Sprintf("peers[%d].%s", i, key)
		if other, ok := seen[value]; ok {
			errs = append(errs, fmt.Errorf("%s and %s are both %s: they must be unique", other, at, value))
			return
		}
		seen[value] = at
	}
	for i, p := range c.Peers {
		if p.NodeID < 0 || p.NodeID > maxNodeID {
			errs = append(errs, fmt.Errorf("peers[%d].node_id is %d: use 0 to %d", i, p.NodeID, maxNodeID))
		}
		once(i, "node_id", strconv.Itoa(p.NodeID))
		for _, a := range []struct{ key, addr string }{{"addr", p.Addr}, {"client_addr", p.ClientAddr}} {
			if err := checkRemoteAddr(a.addr); err != nil {
				errs = append(errs, fmt.Errorf("peers[%d].%s is %q: %w", i, a.key, a.addr, err))
			} else {
				once(i, a.key, a.addr)
			}
		}
	}
	if _, port, err := net.SplitHostPort(c.ListenPeer); err == nil && port == "0" {
		errs = append(errs,
			fmt.Errorf("listen_peer is %q: the other nodes must know the port, so choose one", c.ListenPeer))
	}
	return errs
}

// checkRemoteAddr checks an address that other machines connect to.
func checkRemoteAddr(addr string) error {
	if err := checkAddr(addr); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr) // checkAddr has validated it
	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.IsUnspecified()) {
		return errors.New("a wildcard address is not reachable: use the node's host name or IP address")
	}
	if port == "0" {
		return errors.New("the other nodes must know the port: choose one")
	}
	return nil
}

const minHeartbeatMs = 10

// defaultHeartbeatMs returns the default of lease_heartbeat_ms. It is valid even if the lease is not, so that only the
// setting at fault is reported.
func defaultHeartbeatMs(leaseMs int64) int64 {
	lease := time.Duration(min(max(leaseMs, 0), maxClusterMs)) * time.Millisecond
	return max(replica.HeartbeatFor(lease).Milliseconds(), minHeartbeatMs)
}

// checkTimeouts checks the replication limits. It applies to a standalone broker too, which may share the file.
func (c *Config) checkTimeouts() []error {
	var errs []error
	for _, ms := range []struct {
		key   string
		value int64
		least int64
	}{
		{"lease_heartbeat_ms", c.LeaseHeartbeatMs, minHeartbeatMs},
		{"lease_ms", c.LeaseMs, 4 * c.LeaseHeartbeatMs},
		{"quorum_timeout_ms", c.QuorumTimeoutMs, 1},
		{"follower_soft_gap_ms", c.FollowerSoftGapMs, 1},
		{"follower_hard_gap_ms", c.FollowerHardGapMs, 1},
		{"stop_delay_ms", c.StopDelayMs, 0},
	} {
		if ms.value < ms.least || ms.value > maxClusterMs {
			errs = append(errs, fmt.Errorf("%s is %d: use %d to %d", ms.key, ms.value, ms.least, maxClusterMs))
		}
	}
	if c.FollowerOffloadBytes < 0 {
		errs = append(errs, fmt.Errorf("follower_offload_bytes is %d: use 0 or more", c.FollowerOffloadBytes))
	}
	if c.FollowerSoftGapBytes < 1 {
		errs = append(errs, fmt.Errorf("follower_soft_gap_bytes is %d: use 1 or more", c.FollowerSoftGapBytes))
	}
	return errs
}

// NodeInfos returns the nodes as the engine advertises them.
func (c *Config) NodeInfos() (nodes []cluster.NodeInfo) {
	for _, p := range c.Peers {
		nodes = append(nodes, cluster.NodeInfo{ID: ReplicaID(p.NodeID), ClientAddr: p.ClientAddr})
	}
	return nodes
}

// WithPeers returns a copy of c with new addresses for the same nodes, and any problems with them.
func (c *Config) WithPeers(peers []Peer) (*Config, error) {
	next := *c
	next.Peers = peers
	if !slices.Equal(next.nodeIDs(), c.nodeIDs()) {
		return nil, fmt.Errorf("peers must list the same %d node_ids as at the start: "+
			"only their addresses can change while the broker runs", len(c.Peers))
	}
	return &next, errors.Join(slices.Concat(next.checkPeers(), next.checkKafka())...)
}
