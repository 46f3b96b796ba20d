package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func groupsUpdate(inv *invocation.Invocation) *cobra.Command {
	var topic string
	var settings groupSettingsFlags
	c := &cobra.Command{
		Use:   "update GROUP --topic TOPIC",
		Short: "Change some of a group's settings",
		Long: `Change the named settings of a consumer group and keep all others. Members stay connected. New settings
apply from the next attempt; a new strategy causes a rebalance.

On an upgraded broker, --handover, --idle-expiry, --max-age, --max-in-flight, --max-members, --max-rate
and --tags require 'cluster finalize'.
New --tags do not bring back messages that were skipped; 'groups reset' does.
On a terminal, the command asks first if the group could skip or reorder messages, unless --yes is given.

Columns: result (updated or dry_run).`,
		Example: `  mortarmq groups update billing --topic orders --lease 60s --handover 5m
  mortarmq groups update billing --topic orders --ordered=false --unset lease,retry
  mortarmq groups update trial --topic orders --idle-expiry 7d`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	c.Flags().StringVarP(&topic, "topic", "t", "", "topic that the group reads (required)")
	settings.addChangeable(inv, c.Flags())
	settings.complete(inv, c)
	unset := unsetFlag(c, groupSettings)
	change := addChangeFlags(inv, c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if topic == "" {
			return missingTopic()
		}
		named, err := settings.named(c.Flags())
		if err != nil {
			return err
		}
		patch, err := named.patch(groupSettings, *unset)
		if err != nil {
			return err
		}
		effectOf := func(ctx context.Context, c *client.Client) (client.Effect, error) {
			return c.PreviewUpdateGroup(ctx, topic, args[0], patch)
		}
		proceed, err := change.confirmGroupSettings(ctx, topic, args[0], effectOf)
		if !proceed {
			return err
		}
		return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			change.warnGroupSettings(ctx, c, topic, args[0], effectOf)
			return updated(inv, groupChangeError(ctx, inv, topic, args[0], c.UpdateGroup(ctx, topic, args[0], patch)))
		})
	})
	return c
}
