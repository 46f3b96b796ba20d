package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func groupsPause(inv *invocation.Invocation) *cobra.Command {
	return pauseCommand(inv, "paused", (*client.Client).PauseGroup, &cobra.Command{
		Use:   "pause GROUP --topic TOPIC",
		Short: "Stop deliveries to a group",
		Long: `Stop deliveries to a consumer group until 'groups resume', across restarts and failovers. Members stay
connected and finish the messages they have been sent. Publishing continues, and retention keeps the
group's backlog as usual.

Columns: result (paused).`,
		Example: `  mortarmq groups pause billing --topic orders`,
	})
}

func groupsResume(inv *invocation.Invocation) *cobra.Command {
	return pauseCommand(inv, "resumed", (*client.Client).ResumeGroup, &cobra.Command{
		Use:   "resume GROUP --topic TOPIC",
		Short: "Resume deliveries to a paused group",
		Long: `Resume deliveries to a paused consumer group. A group that is not paused is left as it is.

Columns: result (resumed).`,
		Example: `  mortarmq groups resume billing --topic orders`,
	})
}

// pauseCommand completes the command that pauses or resumes a group.
func pauseCommand(inv *invocation.Invocation, result string,
	change func(*client.Client, context.Context, string, string) error, c *cobra.Command) *cobra.Command {
	c.Args, c.ValidArgsFunction = cli.Names(1), cli.CompleteArg(admin.New(inv).GroupNames)
	topic := c.Flags().StringP("topic", "t", "", "topic that the group reads (required)")
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if *topic == "" {
			return missingTopic()
		}
		return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			if err := change(c, ctx, *topic, args[0]); err != nil {
				return groupChangeError(ctx, inv, *topic, args[0], err)
			}
			return invocation.PrintRow(inv, settingRow{result})
		})
	})
	return c
}
