package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/feature"
)

func clusterFeatures(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "features",
		Short: "Show the feature level and the features that it enables",
		Long: `Show the feature level of a cluster or a standalone broker, and the features that it enables.

New data starts at the newest level. After an upgrade, existing data stays at its level, so that you can roll back,
until you run "mortarmq cluster finalize".

Columns: name, level, state (enabled or disabled), summary. The current level and any node that blocks finalizing
are reported on standard error. --json includes both.`,
		Example: "  mortarmq cluster features\n  mortarmq cluster features --json",
		Args:    cli.Names(0),
		RunE: cli.Action(func(ctx context.Context, _ []string) error {
			var status feature.Status
			_, err := admin.New(inv).FetchNewest(ctx, "/features", nil, &status)
			if err != nil {
				return err
			}
			if inv.JSON {
				return inv.PrintJSON(status)
			}
			noteLevel(inv, &status)
			return invocation.PrintRows(inv, status.Features)
		}),
	}
}

func noteLevel(inv *invocation.Invocation, s *feature.Status) {
	if s.Level >= s.Supported {
		inv.Note("feature level %d, the newest that this broker supports", s.Level)
		return
	}
	inv.Note(`feature level %d; when every node is upgraded, "mortarmq cluster finalize" raises it to %d`,
		s.Level, s.Supported)
	for _, n := range s.Nodes {
		switch {
		case !n.Reachable:
			inv.Note("node %d is unreachable", n.NodeID)
		case feature.Level(n.Supported) < s.Supported:
			inv.Note("node %d supports only level %d", n.NodeID, n.Supported)
		}
	}
}

func clusterFinalize(inv *invocation.Invocation) *cobra.Command {
	var dryRun bool
	c := &cobra.Command{
		Use:   "finalize",
		Short: "Enable the newest feature level after an upgrade (ends rollback)",
		Long: `Raise a cluster or a standalone broker to the newest feature level that it supports.

Every node must be running and upgraded. This cannot be undone: older binaries refuse the data afterwards.
Stored messages are not rewritten, and clients stay connected. Running it again is harmless.

Columns: feature_level. With --dry-run it is the level that would be reached.`,
		Example: "  mortarmq cluster finalize --dry-run\n  mortarmq cluster finalize",
		Args:    cli.Names(0),
		RunE: cli.Action(func(ctx context.Context, _ []string) error {
			var row struct {
				Level uint16 `json:"feature_level"`
			}
			err := inv.Request(ctx, func(ctx context.Context, c *client.Client) (err error) {
				if dryRun {
					row.Level, err = previewFinalize(ctx, inv, c)
				} else {
					row.Level, err = c.Finalize(ctx)
				}
				if err != nil {
					return inv.BrokerError(err)
				}
				return nil
			})
			if err != nil {
				return err
			}
			if feature.Level(row.Level) < feature.Newest {
				inv.Note("warning: the leader runs an older version, which supports only level %d; "+
					"upgrade every node and finalize again to reach level %d", row.Level, feature.Newest)
			}
			return invocation.PrintRow(inv, row)
		}),
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "run the checks and name the effects, without changing anything")
	return c
}

// previewFinalize describes what finalizing would do, and returns the level that it would reach.
func previewFinalize(ctx context.Context, inv *invocation.Invocation, c *client.Client) (uint16, error) {
	level, target, err := c.CheckFinalize(ctx)
	if err != nil {
		return 0, err
	}
	if level == target {
		inv.Note("dry run: feature level %d is already finalized", level)
		return target, nil
	}
	inv.Note("dry run: the feature level would rise from %d to %d; nothing was changed", level, target)
	for _, f := range feature.All() {
		if f.Level > feature.Level(level) && f.Level <= feature.Level(target) {
			inv.Note("would enable %s (%s)", f.Name, f.Summary)
		}
	}
	inv.Note("warning: a release without level %d could then not open any node's data or restore a new backup, so "+
		"upgrade standby sites first; clients stay connected", target)
	return target, nil
}
