package broker

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/admin"
)

// nodeLevels returns the feature levels for snap, ordered by node. n is nil on a standalone broker.
func nodeLevels(n *node, snap *admin.Snapshot) []admin.NodeLevel {
	if n == nil {
		return []admin.NodeLevel{{NodeID: snap.NodeID, Persisted: snap.Coord.FeatureLevel, Supported: uint16(feature.Newest), Reachable: true}}
	}
	reports := n.FeatureLevels()
	if snap.LeaderID != snap.NodeID {
		reports = reports[:1] // followers do not hear from each other
	}
	var levels []admin.NodeLevel
	for _, r := range reports {
		levels = append(levels, admin.NodeLevel{NodeID: int(r.Node) - 1, Persisted: r.Persisted, Supported: r.Supported, Reachable: r.Reachable})
	}
	slices.SortFunc(levels, func(a, b admin.NodeLevel) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return levels
}
