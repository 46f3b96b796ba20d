package homelink

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Address is where Kafka clients reach a node. Host is empty if they cannot.
type Address struct {
	Host string `json:"host"`
	Port int32  `json:"port"`
}

// Node is a node of a replica group, as its leader sees it.
type Node struct {
	// ID is its node_id.
	ID       int32   `json:"id"`
	Internal Address `json:"internal"`
	External Address `json:"external,omitzero"`
	Rack     string  `json:"rack,omitempty"`
	// Offline nodes serve no clients. Lagging ones do, but are not in sync.
	Offline bool `json:"offline,omitempty"`
	Lagging bool `json:"lagging,omitempty"`
}

// Group is what a leader says about its replica group.
type Group struct {
	Name      string       `json:"name"`
	ClusterID kafkahome.ID `json:"cluster_id"`
	// Epoch includes the member's EpochBase.
	Epoch  uint32 `json:"epoch"`
	Leader int32  `json:"leader"`
	Nodes  []Node `json:"nodes"`
	// Age is the time since the leader said it. Hosts do not share a clock, so they pass on ages instead of times.
	Age time.Duration `json:"age_ns,omitempty"`
}

// Silent reports whether the description is too old to name a leader.
func (g *Group) Silent() bool { return g.Age > silenceTimeout }

// check returns why the description is not that of a member of c, or nil.
func (g *Group) check(c *kafkahome.Cluster) error {
	badID := func(n Node) bool { return n.ID < 0 || n.ID >= kafkahome.BrokersPerSlot }
	switch m := c.Member(g.Name); {
	case m == nil || m.ClusterID != g.ClusterID:
		return errors.New("it is not a member of this Kafka cluster yet, or no longer")
	case len(g.Nodes) > protocol.MaxShareAddrs || slices.ContainsFunc(g.Nodes, badID) || g.Age < 0:
		return errors.New("its description of its nodes is not valid")
	}
	return nil
}

// groupTable has the latest description of each other replica group. It is safe for concurrent use.
type groupTable struct {
	mu     sync.Mutex
	groups map[string]groupEntry
}

type groupEntry struct {
	Group
	// reportedAt is when its Age was 0.
	reportedAt time.Time
}

// merge keeps a description unless the table has a better one. A report of a former leader may arrive after that of its
// successor, so a higher epoch wins for as long as it is not silent.
func (t *groupTable) merge(g Group, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := now.Add(-g.Age)
	was, known := t.groups[g.Name]
	switch {
	case !known, was.ClusterID != g.ClusterID:
	case g.Epoch > was.Epoch && !g.Silent():
	case g.Epoch < was.Epoch && now.Sub(was.reportedAt) <= silenceTimeout, !at.After(was.reportedAt):
		return
	}
	if t.groups == nil {
		t.groups = map[string]groupEntry{}
	}
	t.groups[g.Name] = groupEntry{g, at}
}

// silent reports whether the table has no recent description of a replica group.
func (t *groupTable) silent(name string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return now.Sub(t.groups[name].reportedAt) > silenceTimeout
}

// list returns the descriptions of the members of c that it has, in the order of their slots.
func (t *groupTable) list(c *kafkahome.Cluster, now time.Time) (groups []Group) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range c.Members {
		if e, ok := t.groups[m.Group]; ok && e.ClusterID == m.ClusterID {
			e.Age = max(now.Sub(e.reportedAt), 0)
			groups = append(groups, e.Group)
		}
	}
	return groups
}
