package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/feature"
)

func (a *app) clusterFeatures() *cobra.Command {
	return &cobra.Command{
		Use:   "features",
		Short: "Show the feature level and the features that it enables",
		Long: `Show the feature level of a cluster or a standalone broker, and the features that it enables.

New data starts at the newest level. After an upgrade, existing data stays at its level, so that you can roll back,
until you run "mortarmq cluster finalize".

Columns: name, level, state (enabled or disabled), summary. The current level and any node that blocks finalizing
are reported on standard error. --json includes both.`,
		Example: "  mortarmq cluster features\n  mortarmq cluster features --json",
		Args:    names(0),
		RunE: does(func(ctx context.Context, _ []string) error {
			var status feature.Status
			_, err := a.fetchNewest(ctx, "/features", nil, &status)
			if errors.Is(err, errNotFound) {
				return refusedf("the broker predates feature levels, so its data is at level %d; upgrade every node to use newer features", feature.Base)
			}
			if err != nil {
				return err
			}
			if a.json {
				return a.printJSON(status)
			}
			a.noteLevel(&status)
			return printRows(a, status.Features)
		}),
	}
}

func (a *app) noteLevel(s *feature.Status) {
	if s.Level >= s.Supported {
		a.note("feature level %d, the newest that this broker supports", s.Level)
		return
	}
	a.note(`feature level %d; when every node is upgraded, "mortarmq cluster finalize" raises it to %d`, s.Level, s.Supported)
	for _, n := range s.Nodes {
		switch {
		case !n.Reachable:
			a.note("node %d is unreachable", n.NodeID)
		case feature.Level(n.Supported) < s.Supported:
			a.note("node %d supports only level %d", n.NodeID, n.Supported)
		}
	}
}

func (a *app) clusterFinalize() *cobra.Command {
	return &cobra.Command{
		Use:   "finalize",
		Short: "Enable the newest feature level after an upgrade (ends rollback)",
		Long: `Raise a cluster or a standalone broker to the newest feature level that it supports.

Every node must be running and upgraded. This cannot be undone: older binaries refuse the data afterwards.
Stored messages are not rewritten, and clients stay connected. Running it again is harmless.

Columns: feature_level.`,
		Example: "  mortarmq cluster finalize",
		Args:    names(0),
		RunE: does(func(ctx context.Context, _ []string) error {
			var row struct {
				Level uint16 `json:"feature_level"`
			}
			err := a.request(ctx, func(ctx context.Context, c *client.Client) (err error) {
				if row.Level, err = c.Finalize(ctx); err != nil {
					return a.brokerError(err)
				}
				return nil
			})
			if err != nil {
				return err
			}
			return printRow(a, row)
		}),
	}
}
