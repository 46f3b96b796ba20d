package kafkahome

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// JoinFileName is the file in a cluster node's data directory that says that its replica group is a member. It must
// outlast the node's data, since it matters while that is missing or behind.
const JoinFileName = "kafka-member.json"

// State is what one replica group stores. It is immutable once stored. A replica group that was never a member has
// none, and the methods that report a role accept nil.
type State struct {
	Cluster Cluster `json:"cluster,omitzero"`
	// Self is this replica group's name among the members, or empty. It is stored, and not derived from the cluster
	// id, because a restore changes that.
	Self string `json:"self,omitempty"`
	// Only a secondary has these.
	Directory Directory `json:"directory,omitzero"`
	Restore   Restore   `json:"restore,omitzero"`
}

// Directory is a secondary's copy of what the home reports to Kafka clients. It stands in while the home is down.
type Directory struct {
	// ClusterID is the one that Kafka clients see.
	ClusterID ID `json:"cluster_id"`
	// Topics ascend by route id.
	Topics []Topic `json:"topics,omitempty"`
}

// Topic is a spread topic as the home reports it.
type Topic struct {
	Route      uint64 `json:"route"`
	ID         ID     `json:"id"`
	Partitions int    `json:"partitions"`
}

// Find returns the topic that has a route id, or the zero value.
func (d *Directory) Find(route uint64) Topic {
	i, found := slices.BinarySearchFunc(d.Topics, route, func(t Topic, id uint64) int { return cmp.Compare(t.Route, id) })
	if !found {
		return Topic{}
	}
	return d.Topics[i]
}

// Restore says where a secondary's partitions ended when it was restored. Its original had stored more, so a consumer
// that comes from the original must go back to there.
type Restore struct {
	// ClusterID is that of the restored copy.
	ClusterID ID `json:"cluster_id"`
	// Ends has the next offset of each local partition, by route id.
	Ends map[uint64][]int64 `json:"ends,omitempty"`
}

// End returns where a local partition ended. A topic that is newer than the backup was empty.
func (r *Restore) End(route uint64, partition int) int64 {
	if ends := r.Ends[route]; partition < len(ends) {
		return ends[partition]
	}
	return 0
}

// Own returns this replica group's entry among the members, or nil. In a restored copy it describes the original,
// until the copy has replaced that.
func (s *State) Own() *Member {
	if s == nil {
		return nil
	}
	return s.Cluster.Member(s.Self)
}

// IsHome reports whether this replica group is the home, or a restored copy of it.
func (s *State) IsHome() bool { return s != nil && s.Self != "" && s.Self == s.Cluster.Home().Group }

// IsSecondary reports whether this replica group is a secondary, or a restored copy of one.
func (s *State) IsSecondary() bool { return s != nil && s.Self != "" && !s.IsHome() }

// Includes reports whether the replica group with this cluster id is the member that s says, and not a copy of it.
func (s *State) Includes(cluster [16]byte) bool {
	own := s.Own()
	return own != nil && own.ClusterID == cluster
}

// Configure returns the state of the replica group with this cluster id after it has been given c. The error wraps the
// code to respond with.
func (s State) Configure(c Cluster, cluster [16]byte) (State, error) {
	if err := c.Validate(); err != nil {
		return s, err
	}
	switch was := &s.Cluster; {
	case was.ID != c.ID && s.Includes(cluster):
		return s, fmt.Errorf("this replica group belongs to another controller's Kafka cluster as %q: "+
			"remove it there with \"mortarctl groups remove\": %w", s.Self, protocol.CodeRouteConflict)
	case was.ID == c.ID && (c.Version < was.Version || (c.Version == was.Version && !c.Equal(was))):
		return s, fmt.Errorf("version %d of the Kafka cluster does not follow version %d: %w",
			c.Version, was.Version, protocol.CodeStaleRoute)
	}
	next := State{Cluster: c}
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.ClusterID == cluster }); i >= 0 {
		next.Self = c.Members[i].Group
	} else if c.ID == s.Cluster.ID && c.Member(s.Self) != nil {
		next.Self = s.Self // a restored copy that has not replaced its original
	}
	if next.IsSecondary() {
		next.Restore = s.Restore
		if c.ID == s.Cluster.ID {
			next.Directory = s.Directory
		}
	}
	return next, nil
}

// Validate checks a state that is to be stored, or was read back.
func (s *State) Validate() error {
	if s.Self != "" && s.Own() == nil {
		return fmt.Errorf("replica group %q is not among the members: %w", s.Self, protocol.CodeInvalidRoute)
	}
	if !slices.IsSortedFunc(s.Directory.Topics, func(a, b Topic) int { return cmp.Compare(a.Route, b.Route) }) {
		return fmt.Errorf("the topics of the home are out of order: %w", protocol.CodeInvalidRoute)
	}
	if s.Cluster.Equal(&Cluster{}) { // restored from a backup that is older than its membership
		return nil
	}
	return s.Cluster.Validate()
}
