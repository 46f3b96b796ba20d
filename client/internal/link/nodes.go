package link

import (
	"slices"
	"strconv"
	"sync"
)

// Nodes is what a Link knows of its replica group: a single broker, or the nodes of a cluster.
type Nodes struct {
	mu               sync.Mutex
	addrs            []string // given to New or ReplaceAddrs; replaced, never changed in place
	firstIndex       int      // the index in addrs to try first
	leaderAddr       string   // the leader's address, from a redirect or a scan; tried before all others
	formerLeaderAddr string   // a leader that could not be used and is not in addrs; tried after all others

	cluster clusterIdentity
}

// ConfiguredAddrs returns the configured addresses, which the caller must not change.
func (n *Nodes) ConfiguredAddrs() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addrs
}

// ClusterID returns the id of the Link's cluster, or zero.
func (n *Nodes) ClusterID() [16]byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster.id
}

// ReplaceAddrs replaces the configured addresses, provided that the parameter cluster equals the current cluster id. It
// forgets the old addresses, which may now belong to someone else: CONNECT sends the token before the cluster id can be
// checked.
func (n *Nodes) ReplaceAddrs(cluster [16]byte, addrs []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if cluster == n.cluster.id && !slices.Equal(addrs, n.addrs) {
		n.addrs, n.firstIndex, n.leaderAddr, n.formerLeaderAddr = addrs, 0, "", ""
		clear(n.cluster.foundAt)
	}
}

// PinClusterID sets the only cluster id to accept. A zero id accepts any cluster. It reports whether the id has
// changed.
func (n *Nodes) PinClusterID(id [16]byte) (changed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	changed = id != n.cluster.id
	n.cluster = clusterIdentity{id: id, isPinned: id != clusterID{}, foundAt: map[string]clusterID{}}
	return changed
}

// admit returns an error if conn reaches the wrong cluster; see clusterIdentity.
func (n *Nodes) admit(conn *Conn, mayMove bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster.admit(conn, n.addrs, mayMove)
}

// onUnreachable notes that an attempt to connect to addr has failed.
func (n *Nodes) onUnreachable(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cluster.foundAt, addr)
}

// onFenced notes that a final backup has fenced the cluster with the given id.
func (n *Nodes) onFenced(id clusterID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if id == n.cluster.id {
		n.cluster.isFenced = true
	}
}

// KnownAddrs returns the addresses of the known nodes in the order in which they are tried. An address may appear
// twice.
func (n *Nodes) KnownAddrs() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var list []string
	if n.leaderAddr != "" {
		list = append(list, n.leaderAddr)
	}
	list = append(append(list, n.addrs[n.firstIndex:]...), n.addrs[:n.firstIndex]...)
	if n.formerLeaderAddr != "" {
		list = append(list, n.formerLeaderAddr)
	}
	return list
}

// tryOthersFirst makes the next attempt begin with a node other than addr, if there is one.
func (n *Nodes) tryOthersFirst(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leaderAddr == addr {
		n.leaderAddr = ""
		if !slices.Contains(n.addrs, addr) {
			n.formerLeaderAddr = addr
		}
	}
	if n.addrs[n.firstIndex] == addr {
		n.firstIndex = (n.firstIndex + 1) % len(n.addrs)
	}
}

// SetPresumedLeader records addr as the presumed leader, so that the next attempt goes there.
func (n *Nodes) SetPresumedLeader(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leaderAddr = addr
	if n.formerLeaderAddr == addr {
		n.formerLeaderAddr = ""
	}
}

// IsValidPort reports whether port is a number from 1 to 65535.
func IsValidPort(port string) bool {
	n, err := strconv.Atoi(port)
	return err == nil && n >= 1 && n <= 65535
}
