package health

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/net/peer"
)

// Mesh is one node's view of all links in the cluster. Replication uses only the leader's links, so a broken link between the followers would
// otherwise go unnoticed until they have to elect a leader.
type Mesh struct {
	peers []peer.Neighbor
	links []meshLink
}

// meshLink is the connection between nodes a and b, where a < b.
type meshLink struct {
	a, b  replica.NodeID
	state linkState
}

// linkState is ordered so that the greater of two reports wins.
type linkState uint8

const (
	linkUnknown linkState = iota // neither end reports to this node
	linkUp
	linkDown
)

// NewMesh returns the view of the node self.
func NewMesh(self replica.NodeID, peers []peer.Neighbor) *Mesh {
	m := &Mesh{peers: peers}
	for i, p := range peers {
		m.links = append(m.links, meshLink{min(self, p.ID), max(self, p.ID), upIf(p.Connected && !p.Degraded)})
		for _, q := range peers[i+1:] {
			m.links = append(m.links, meshLink{p.ID, q.ID, max(reported(p, q.ID), reported(q, p.ID))})
		}
	}
	return m
}

func upIf(connected bool) linkState {
	if connected {
		return linkUp
	}
	return linkDown
}

// reported returns what a peer says about its link to another node.
func reported(by peer.Neighbor, to replica.NodeID) linkState {
	if by.Status == nil {
		return linkUnknown
	}
	return upIf(slices.Contains(by.Status.Connected, to))
}

func (l meshLink) String() string {
	return fmt.Sprintf("link between nodes %s and %s", config.NodeName(l.a), config.NodeName(l.b))
}

// has reports whether any link of a node is in the given state.
func (m *Mesh) has(id replica.NodeID, state linkState) bool {
	return slices.ContainsFunc(m.links, func(l meshLink) bool { return (l.a == id || l.b == id) && l.state == state })
}

// unreachable reports whether every link of a node is known to be down: the node is stopped or isolated.
func (m *Mesh) unreachable(id replica.NodeID) bool {
	return !m.has(id, linkUp) && !m.has(id, linkUnknown)
}

// BrokenLinks describes the links that are down, except those of an unreachable node.
func (m *Mesh) BrokenLinks() (list []string) {
	for _, l := range m.links {
		if l.state == linkDown && !m.unreachable(l.a) && !m.unreachable(l.b) {
			list = append(list, l.String()+" is down: stopping the third node would halt writes")
		}
	}
	return list
}

// TooOldPeers says what to do about each peer that was refused for its release.
func (m *Mesh) TooOldPeers() (list []string) {
	for _, p := range m.peers {
		if p.TooOld {
			list = append(list, peer.TooOldMessage(config.NodeName(p.ID)))
		}
	}
	return list
}

// BrokenShardLinks names the shards that have lost their connection to a peer that is otherwise connected.
func (m *Mesh) BrokenShardLinks(logs []peer.LogStats) (list []string) {
	for _, p := range m.peers {
		var shards []string
		for _, s := range logs {
			if p.Degraded && s.Peer == p.ID && !s.Connected {
				shards = append(shards, strconv.Itoa(s.Log))
			}
		}
		if len(shards) > 0 {
			list = append(list, fmt.Sprintf("no connection to node %s for shard %s: check firewalls and proxies "+
				"for a connection limit", config.NodeName(p.ID), strings.Join(shards, ", ")))
		}
	}
	return list
}

// ClusterReady reports whether all links are up and all peers healthy, with the remarks that BrokenLinks does not make.
func (m *Mesh) ClusterReady() (ok bool, remarks []string) {
	ok = !slices.ContainsFunc(m.links, func(l meshLink) bool { return l.state == linkDown })
	for _, p := range m.peers {
		var remark string
		switch {
		case !p.Connected:
			remark = "is not connected"
		case p.Status == nil:
			ok, remark = false, "has not reported its status yet"
		case !p.Status.Healthy:
			ok, remark = false, "is not healthy"
		default:
			continue
		}
		remarks = append(remarks, "node "+config.NodeName(p.ID)+" "+remark)
	}
	return ok, remarks
}

// Joined reports whether this node is connected to every running peer. When nobody can tell whether a missing peer runs, a node that has never
// reached it waits, which holds a rollout, and a node that has lost it stays in service.
func (m *Mesh) Joined() bool {
	return !slices.ContainsFunc(m.peers, func(p peer.Neighbor) bool {
		return !p.Connected && (m.has(p.ID, linkUp) || (m.has(p.ID, linkUnknown) && !p.Seen))
	})
}

// KnownLinks yields the name of each link whose state is known, and whether it is up.
func (m *Mesh) KnownLinks() iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		for _, l := range m.links {
			if l.state != linkUnknown && !yield(config.NodeName(l.a)+"-"+config.NodeName(l.b), l.state == linkUp) {
				return
			}
		}
	}
}
