package replica

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Feature levels. Every message carries the level that its sender has persisted and the highest one that its binary supports.
//
// A level is first persisted by the leader (RaiseLevel) or by the node that forms the cluster. Any other node persists it when it hears of it, and
// follows no new leader until that write is durable. Messages from a binary below the level are ignored. The host writes data of a level only once
// ClusterLevel has reached it, so no disk holds such data without a state file that older binaries refuse.

// levelState tracks the write that raises Persistent.Level.
type levelState struct {
	durable uint16
	token   uint64
}

// LevelReport is what a node last said about feature levels.
type LevelReport struct {
	Node NodeID
	// Persisted is the level on its disk and Supported the highest that its binary knows. Both are 0 if it has not been heard from.
	Persisted, Supported uint16
	// Reachable reports whether it was heard from within a lease. Only a leader hears from every node.
	Reachable bool
}

// atLeastBase maps the zero of the first release, which has no levels, to the base level.
func atLeastBase(level uint16) uint16 { return max(level, uint16(feature.Base)) }

// hearLevel records the levels in a message and reports whether the message may be processed.
func (n *Node) hearLevel(p *peerState, m *Message) bool {
	p.level, p.maxLevel = atLeastBase(m.Level), atLeastBase(m.MaxLevel)
	if p.maxLevel < n.state.Level || p.level > atLeastBase(n.cfg.MaxLevel) {
		return false
	}
	// Only formation messages name a cluster, and only they can come from another one.
	if n.stage() != Empty && (m.Kind > KindFormAck || m.Cluster == n.state.Cluster) {
		n.persistLevel(p.level)
	}
	return true
}

func (n *Node) persistLevel(level uint16) {
	if level <= atLeastBase(n.state.Level) {
		return
	}
	if mutant.Is("level-not-persisted") && n.role != leader {
		n.level.durable = level
		return
	}
	n.state.Level = level
	n.level.token = n.persist()
}

func (n *Node) levelSaved() {
	if n.saved >= n.level.token {
		n.level.durable = max(n.level.durable, n.state.Level)
	}
}

// commonLevel returns the highest level that every node supports, as far as this one has heard.
func (n *Node) commonLevel() uint16 {
	level := n.cfg.MaxLevel
	for i := range n.peers {
		level = min(level, n.peers[i].maxLevel)
	}
	return level
}

// RaiseLevel starts moving the cluster to the highest level that this node supports. It does nothing unless this node leads and every other
// node supports that level.
func (n *Node) RaiseLevel(now time.Duration) {
	n.begin(now)
	if n.role == leader && n.commonLevel() == n.cfg.MaxLevel {
		n.persistLevel(n.cfg.MaxLevel)
	}
}

// ClusterLevel returns the highest level that every node is known to have persisted.
func (n *Node) ClusterLevel() uint16 {
	level := n.level.durable
	for i := range n.peers {
		level = min(level, n.peers[i].level)
	}
	return atLeastBase(level)
}

// Levels returns a report for each node, this one first. Unused elements are zero.
func (n *Node) Levels(now time.Duration) (reports [MaxNodes]LevelReport) {
	reports[0] = LevelReport{Node: n.cfg.Self, Persisted: atLeastBase(n.level.durable), Supported: atLeastBase(n.cfg.MaxLevel), Reachable: true}
	for i := range n.peers {
		p := &n.peers[i]
		reports[i+1] = LevelReport{Node: p.id, Persisted: p.level, Supported: p.maxLevel, Reachable: p.connected && now-p.heard < n.cfg.Lease}
	}
	return reports
}
