package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Feature levels. Every message carries the level that its sender has persisted and the highest one that its binary
// supports.
//
// A level is first persisted by the leader (RaiseLevel) or by the node that forms the cluster. Any other node persists
// it when it hears of it, and follows no new leader until that write is durable. Messages from a binary that does not
// support the level are ignored. The host uses a level's formats only once ClusterLevel has reached it. So every disk
// that holds such data also has a state file that older binaries refuse to open.
//
// Config.MinLevel is the exception, because a cluster below that level cannot serve. A node persists it as soon as it
// knows that a majority supports it: on the first message from a peer, or at the start if it has no peers. A leader has
// therefore persisted it, and so has every node that follows that leader. The host may use it without waiting for
// ClusterLevel. A node that hears only from older binaries keeps its level, and so does not lock them out.

// featureLevelTable tracks the feature levels of all nodes.
type featureLevelTable struct {
	ownDurableLevel   uint16 // the level that is durable on this node
	levelPersistToken uint64 // the token of the Persist that raises Persistent.Level
	// peerLevels has the levels in each peer's last message, in the order of Node.peers.
	peerLevels []LevelReport
}

// recordPeerLevels stores the levels in a peer's message and returns them.
func (t *featureLevelTable) recordPeerLevels(from NodeID, m *Message) LevelReport {
	i := slices.IndexFunc(t.peerLevels, func(r LevelReport) bool { return r.Node == from })
	t.peerLevels[i].Persisted, t.peerLevels[i].Supported = levelOrBase(m.Level), levelOrBase(m.MaxLevel)
	return t.peerLevels[i]
}

// onPersisted records that every Persist up to token is durable. The parameter level is the feature level in the newest
// Persist.
func (t *featureLevelTable) onPersisted(token uint64, level uint16) {
	if token >= t.levelPersistToken {
		t.ownDurableLevel = max(t.ownDurableLevel, level)
	}
}

// highestSupportedByAll returns the highest level that every node is known to support. The parameter own is the highest
// level that this node supports.
func (t *featureLevelTable) highestSupportedByAll(own uint16) uint16 {
	level := own
	for _, p := range t.peerLevels {
		level = min(level, p.Supported)
	}
	return level
}

// highestPersistedByAll returns the highest level that every node is known to have persisted.
func (t *featureLevelTable) highestPersistedByAll() uint16 {
	level := t.ownDurableLevel
	for _, p := range t.peerLevels {
		level = min(level, p.Persisted)
	}
	return levelOrBase(level)
}

// LevelReport is what a node last said about feature levels.
type LevelReport struct {
	Node NodeID
	// Persisted is the level on its disk and Supported the highest that its binary knows. Both are 0 if it has not
	// been heard from.
	Persisted, Supported uint16
	// Reachable is set if a message from the node has arrived within the last Config.Lease, or the last second if
	// that is longer. Only a leader hears from every node.
	Reachable bool
}

// levelOrBase returns level, or the base level if level is 0. The first release has no feature levels and sends 0.
func levelOrBase(level uint16) uint16 { return max(level, uint16(feature.Base)) }

// admitByFeatureLevel records the levels in a message, adopts a higher persisted level, and reports whether the message
// may be processed.
func (n *Node) admitByFeatureLevel(p *peerState, m *Message) bool {
	heard := n.featureLevels.recordPeerLevels(p.id, m)
	if heard.Supported < max(n.persistentState.Level, n.cfg.MinLevel) || heard.Persisted > levelOrBase(n.cfg.MaxLevel) {
		return false
	}
	// Adopt the sender's level only if the sender is in this node's cluster. Only formation messages can come from
	// another cluster, so only their cluster id is compared.
	if n.persistentState.stage() != Empty && (m.Kind > KindFormAck || m.Cluster == n.persistentState.Cluster) {
		n.persistLevel(max(heard.Persisted, n.cfg.MinLevel))
	}
	return true
}

func (n *Node) persistLevel(level uint16) {
	if level <= levelOrBase(n.persistentState.Level) {
		return
	}
	if mutant.Is("level-not-persisted") && n.role != leader {
		n.featureLevels.ownDurableLevel = level
		return
	}
	n.persistentState.Level = level
	n.featureLevels.levelPersistToken = n.requestPersist()
}

// RaiseLevel starts moving the cluster to the highest level that this node supports. It does nothing unless this node
// leads and every other node supports that level.
func (n *Node) RaiseLevel(now time.Duration) {
	n.advanceClock(now)
	if n.role == leader && n.featureLevels.highestSupportedByAll(n.cfg.MaxLevel) == n.cfg.MaxLevel {
		n.persistLevel(n.cfg.MaxLevel)
	}
}

// ClusterLevel returns the highest level that every node is known to have persisted.
func (n *Node) ClusterLevel() uint16 { return n.featureLevels.highestPersistedByAll() }

// Levels returns a report for each node, this one first. Unused elements are zero.
func (n *Node) Levels(now time.Duration) (reports [MaxNodes]LevelReport) {
	reports[0] = LevelReport{n.cfg.Self, levelOrBase(n.featureLevels.ownDurableLevel), levelOrBase(n.cfg.MaxLevel), true}
	copy(reports[1:], n.featureLevels.peerLevels)
	for i := range n.peers {
		reports[i+1].Reachable = n.peers[i].connected && now-n.peers[i].lastHeardAt < n.cfg.grace()
	}
	return reports
}
