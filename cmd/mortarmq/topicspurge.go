package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// purgeRow is the result of topics purge.
type purgeRow struct {
	Result   string `json:"result"` // purged or dry_run
	Messages uint64 `json:"messages"`
}

func topicsPurge(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "purge TOPIC",
		Short: "Remove all messages from a topic",
		Long: `Permanently remove all messages of a topic, including delayed and unacknowledged ones. The topic keeps
its settings, its groups and its sequence numbers. Dead letters are in their own topic, which you can
purge too. Messages that a consumer has already received are not recalled, and are not retried.

If standard input is a terminal, the command asks for confirmation unless --yes is given. It needs the
admin grant for the topic.

Columns: result (purged or dry_run), messages.`,
		Example: `  mortarmq topics purge orders --dry-run
  mortarmq topics purge orders --yes
  mortarmq topics purge '$dlq.billing'`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	dryRun := c.Flags().Bool("dry-run", false, "count the messages without removing them")
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		topic := args[0]
		broker, err := inv.Dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		n, err := purge(ctx, inv, broker, topic, client.PurgeOptions{DryRun: true})
		if err != nil {
			return err
		}
		inv.Note("purging permanently removes all messages of topic %q on %s (now %d); "+
			"its groups and sequence numbers stay", topic, inv.Server, n)
		if *dryRun {
			return invocation.PrintRow(inv, purgeRow{"dry_run", n})
		}
		if !*yes && inv.Interactive() && !inv.Confirm(ctx, "Purge the topic?") {
			return errors.New("canceled; nothing was removed")
		}
		if n, err = purge(ctx, inv, broker, topic, client.PurgeOptions{}); err != nil {
			return err
		}
		return invocation.PrintRow(inv, purgeRow{"purged", n})
	})
	return c
}

func purge(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic string,
	opts client.PurgeOptions) (uint64, error) {
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	result, err := c.PurgeTopic(ctx, topic, opts)
	if errors.Is(err, client.ErrUnknownTopic) {
		return 0, invocation.NoTopic(topic)
	}
	return result.Messages, inv.BrokerError(err)
}
