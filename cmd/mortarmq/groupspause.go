package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
)

func (a *app) groupsPause() *cobra.Command {
	return a.pauseCommand("paused", (*client.Client).PauseGroup, &cobra.Command{
		Use:   "pause GROUP --topic TOPIC",
		Short: "Stop deliveries to a group",
		Long: `Stop deliveries to a consumer group until 'groups resume', across restarts and failovers. Members stay
connected and finish the messages they have been sent. Publishing continues, and retention keeps the
group's backlog as usual.

Columns: result (paused).`,
		Example: `  mortarmq groups pause billing --topic orders`,
	})
}

func (a *app) groupsResume() *cobra.Command {
	return a.pauseCommand("resumed", (*client.Client).ResumeGroup, &cobra.Command{
		Use:   "resume GROUP --topic TOPIC",
		Short: "Resume deliveries to a paused group",
		Long: `Resume deliveries to a paused consumer group. A group that is not paused is left as it is.

Columns: result (resumed).`,
		Example: `  mortarmq groups resume billing --topic orders`,
	})
}

// pauseCommand completes the command that pauses or resumes a group.
func (a *app) pauseCommand(result string, change func(*client.Client, context.Context, string, string) error, c *cobra.Command) *cobra.Command {
	c.Args, c.ValidArgsFunction = names(1), a.completeGroups
	topic := c.Flags().String("topic", "", "topic that the group reads (required)")
	a.completeFlag(c, "topic", a.topicNames)
	c.RunE = does(func(ctx context.Context, args []string) error {
		if *topic == "" {
			return missingTopic()
		}
		return a.request(ctx, func(ctx context.Context, c *client.Client) error {
			if err := change(c, ctx, *topic, args[0]); err != nil {
				return a.settingsError(err)
			}
			return printRow(a, settingRow{result})
		})
	})
	return c
}
