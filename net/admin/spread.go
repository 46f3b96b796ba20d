package admin

import "github.com/mortarmq/mortarmq/engine/coord"

// Spread places a Topic within the spread topic that it is a share of.
type Spread struct {
	// State is "placing" or "active".
	State string `json:"state"`
	Epoch uint64 `json:"epoch"`
	// ReplicaGroup is this group's name in the route, and ReplicaGroups the number of groups that hold a share.
	ReplicaGroup  string `json:"replica_group"`
	ReplicaGroups int    `json:"replica_groups"`
	// FirstPartition is the global number of local partition 0. Partitions counts those of all shares.
	FirstPartition int `json:"first_partition"`
	Partitions     int `json:"partitions"`
}

func spreadOf(t *coord.TopicStats) *Spread {
	r := t.Route
	if r == nil {
		return nil
	}
	return &Spread{
		State: r.State.String(), Epoch: r.Epoch, ReplicaGroup: r.Shares[r.Local].Group, ReplicaGroups: len(r.Shares),
		FirstPartition: r.FirstPartition(r.Local), Partitions: r.Partitions(),
	}
}
