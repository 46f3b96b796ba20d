package control

import (
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/protocol"
)

// StoredShares returns, for each topic of which the cluster stores a share, the replica group that the share belongs to.
func (c Conn) StoredShares(ctx context.Context) (map[string]string, error) {
	report, err := spread.Ask(ctx, c.Client, protocol.Stats{Routes: true})
	if err != nil {
		return nil, err
	}
	stored := map[string]string{}
	for _, r := range report.Routes {
		if r.Stored != "" {
			stored[r.Topic] = r.Stored
		}
	}
	return stored, nil
}

// CheckShares refuses to register a cluster as g if it was restored from another group's backup. Every group holds all routes, so only the
// stored shares show whose backup it was.
func CheckShares(g Group, held []protocol.TopicRoute, stored map[string]string) error {
	for _, r := range held {
		if r.ShareOf(g.ClusterID) >= 0 || r.State >= protocol.RouteDeleting {
			continue // the cluster id decides, or the share is gone
		}
		switch owner := stored[r.Topic]; {
		case owner == g.Name:
		case owner != "":
			return refused("this cluster was restored from a backup of replica group %q and stores its share of topic %q; it can only replace that group",
				owner, r.Topic)
		case slices.ContainsFunc(r.Shares, func(s protocol.Share) bool { return s.Group == g.Name }):
			return refused("this cluster does not store the share of topic %q that belongs to replica group %q; restore a backup of that group, or use another name",
				r.Topic, g.Name)
		}
	}
	return nil
}
