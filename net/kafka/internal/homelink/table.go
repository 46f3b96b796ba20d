package homelink

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Address is the address at which Kafka clients reach a node. Host is empty if the node has no such address.
type Address struct {
	Host string `json:"host"`
	Port int32  `json:"port"`
}

// Node is a node of a replica group, as its leader sees it.
type Node struct {
	// ID is the node's node_id setting.
	ID       int32   `json:"id"`
	Internal Address `json:"internal"`
	External Address `json:"external,omitzero"`
	Rack     string  `json:"rack,omitempty"`
	// Offline nodes serve no clients. Lagging ones do, but are not in sync.
	Offline bool `json:"offline,omitempty"`
	Lagging bool `json:"lagging,omitempty"`
}

// ReplicaGroupDescription is the description of a replica group that its leader reports.
type ReplicaGroupDescription struct {
	Name      string       `json:"name"`
	ClusterID kafkahome.ID `json:"cluster_id"`
	// Epoch is the leader epoch as Kafka clients see it, which includes the replica group's kafkahome.Member.EpochBase.
	Epoch  uint32 `json:"epoch"`
	Leader int32  `json:"leader"`
	Nodes  []Node `json:"nodes"`
	// Age is the time since the leader made this description. Hosts do not share a clock, so they exchange ages instead
	// of timestamps.
	Age time.Duration `json:"age_ns,omitempty"`
}

// IsStale reports whether the description is older than silenceTimeout, so that the leader that it names may no longer
// lead.
func (g *ReplicaGroupDescription) IsStale() bool { return g.Age > silenceTimeout }

// check returns an error unless g is a valid description of a member of c.
func (g *ReplicaGroupDescription) check(c *kafkahome.Cluster) error {
	badID := func(n Node) bool { return n.ID < 0 || n.ID >= kafkahome.BrokersPerSlot }
	switch m := c.Member(g.Name); {
	case m == nil || m.ClusterID != g.ClusterID:
		return errors.New("it is not a member of this Kafka cluster yet, or no longer")
	case len(g.Nodes) > protocol.MaxShareAddrs || slices.ContainsFunc(g.Nodes, badID) || g.Age < 0:
		return errors.New("its description of its nodes is not valid")
	}
	return nil
}

// replicaGroupTable has the latest description of each other replica group. It is safe for concurrent use.
type replicaGroupTable struct {
	mu            sync.Mutex
	replicaGroups map[string]replicaGroupEntry
}

type replicaGroupEntry struct {
	ReplicaGroupDescription
	// reportedAt is when the group's leader made the description, by this node's clock.
	reportedAt time.Time
}

// merge stores a description unless the table has a more recent one. A former leader's report may arrive after its
// successor's, so the description with the higher epoch wins unless it is older than silenceTimeout.
func (t *replicaGroupTable) merge(g ReplicaGroupDescription, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := now.Add(-g.Age)
	was, known := t.replicaGroups[g.Name]
	switch {
	case !known, was.ClusterID != g.ClusterID:
	case g.Epoch > was.Epoch && !g.IsStale():
	case g.Epoch < was.Epoch && now.Sub(was.reportedAt) <= silenceTimeout, !at.After(was.reportedAt):
		return
	}
	if t.replicaGroups == nil {
		t.replicaGroups = map[string]replicaGroupEntry{}
	}
	t.replicaGroups[g.Name] = replicaGroupEntry{g, at}
}

// isSilent reports whether the table has no recent description of a replica group.
func (t *replicaGroupTable) isSilent(name string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return now.Sub(t.replicaGroups[name].reportedAt) > silenceTimeout
}

// list returns the stored descriptions of the members of c in slot order, each with its current Age.
func (t *replicaGroupTable) list(c *kafkahome.Cluster, now time.Time) (groups []ReplicaGroupDescription) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range c.Members {
		if e, ok := t.replicaGroups[m.Group]; ok && e.ClusterID == m.ClusterID {
			e.Age = max(now.Sub(e.reportedAt), 0)
			groups = append(groups, e.ReplicaGroupDescription)
		}
	}
	return groups
}
