package main

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// createRow is the result of topics create.
type createRow struct {
	Result  string `json:"result"` // created, existed or mismatch
	TopicID uint16 `json:"topic_id"`
}

// deleteRow is the result of topics delete and groups delete.
type deleteRow struct {
	Result string `json:"result"` // deleted or not_found
}

func deletion(existed bool) deleteRow {
	if existed {
		return deleteRow{"deleted"}
	}
	return deleteRow{"not_found"}
}

// topicRow is a line of topics list.
type topicRow struct {
	Name         string `json:"name"`
	Partitions   uint16 `json:"partitions"`
	State        string `json:"state"`
	CreatedEpoch uint32 `json:"created_epoch"`
	// Placement is that of a spread topic.
	Placement []stat.Share `json:"placement,omitempty" column:"-"`
}

func (a *app) topicsCommand() *cobra.Command {
	c := group("topics", "Manage topics", a.topicsCreate(), a.topicsUpdate(), a.topicsSet(), a.topicsDelete(), a.topicsPurge(), a.topicsList(), a.topicsDescribe())
	c.SuggestFor = []string{"list", "create", "declare"}
	return c
}

// maxPartitions is the most that a topic can have; 0xFFFF on the wire asks for routing.
const maxPartitions = 0xFFFF - 1

func (a *app) topicsCreate() *cobra.Command {
	var partitions int
	var settings topicSettingsFlags
	c := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a topic",
		Long: `Create a topic if it does not exist. If it exists with a different partition count or different
settings, the result is mismatch and the exit code is 4. Use 'topics update' to change settings.

By default a topic has quorum durability and keeps its messages forever.

Columns: result (created, existed or mismatch), topic_id.`,
		Example: `  mortarmq topics create orders --partitions 12
  mortarmq topics create clicks --retention 7d
  mortarmq topics create metrics --partitions 4 --durability local --retention-bytes 1GiB --retention-unread delete`,
		Args: names(1),
	}
	c.Flags().IntVar(&partitions, "partitions", 0, "number of partitions, which cannot be changed later (default: the broker's setting)")
	settings.add(a, c)
	c.RunE = does(func(ctx context.Context, args []string) error {
		if partitions < 0 || partitions > maxPartitions {
			return usagef("--partitions is %d: use 1 to %d, or 0 for the broker's default", partitions, maxPartitions)
		}
		wish, err := settings.json(c.Flags(), args[0])
		if err != nil {
			return err
		}
		return a.createTopic(ctx, args[0], client.DeclareOptions{Partitions: uint16(partitions), Settings: wish})
	})
	return c
}

func (a *app) createTopic(ctx context.Context, name string, opts client.DeclareOptions) error {
	return a.request(ctx, func(ctx context.Context, c *client.Client) error { return a.declareTopic(ctx, c, name, opts) })
}

func (a *app) declareTopic(ctx context.Context, c *client.Client, name string, opts client.DeclareOptions) error {
	t, err := c.Declare(ctx, name, opts)
	row := createRow{Result: "existed", TopicID: t.ID}
	switch {
	case errors.Is(err, client.ErrTopicExistsMismatch):
		existing, lookErr := c.Lookup(ctx, name)
		if lookErr != nil {
			return a.brokerError(lookErr)
		}
		if err := printRow(a, createRow{"mismatch", existing.ID}); err != nil {
			return err
		}
		if opts.Partitions == 0 || opts.Partitions == existing.Partitions {
			return refusedf("%w; omit the settings, change them with 'mortarmq topics update', or use another name", err)
		}
		return refusedf("topic %q exists with %d partitions, not %d: omit --partitions, or use another name", name, existing.Partitions, opts.Partitions)
	case err != nil:
		return a.brokerError(err)
	case t.Created:
		row.Result = "created"
		var asked cleanupSettings
		if json.Unmarshal(opts.Settings, &asked) == nil {
			a.noteDormant(name, asked)
		}
	}
	return printRow(a, row)
}

func (a *app) topicsDelete() *cobra.Command {
	c := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a topic with its messages and groups",
		Long: `Permanently delete a topic with its messages and consumer groups, without asking for confirmation.
Its files are removed in the background.

Columns: result (deleted or not_found; both exit with 0).`,
		Example:           `  mortarmq topics delete orders`,
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	c.RunE = does(func(ctx context.Context, args []string) error {
		return a.request(ctx, func(ctx context.Context, c *client.Client) error {
			_, err := c.Lookup(ctx, args[0])
			if err == nil {
				err = c.DeleteTopic(ctx, args[0])
			}
			missing := errors.Is(err, client.ErrUnknownTopic)
			if err != nil && !missing {
				return a.brokerError(err)
			}
			if missing {
				a.note("there is no topic %q", args[0])
			}
			return printRow(a, deletion(!missing))
		})
	})
	return c
}

func noTopic(name string) error {
	return refusedf("there is no topic %q: see 'mortarmq topics list'", name)
}

func (a *app) topicsList() *cobra.Command {
	c := &cobra.Command{
		Use:   "list",
		Short: "List topics",
		Long: `List all topics. A spread topic has the partitions of all its replica groups, and --json has its placement.
If a replica group is unreachable, it is named on standard error and the exit code is 3.

Columns: name, partitions, state, created_epoch.`,
		Example: `  mortarmq topics list
  mortarmq topics list --json`,
		Args: cobra.NoArgs,
	}
	c.RunE = does(func(ctx context.Context, _ []string) error {
		list, err := a.listTopics(ctx)
		if err != nil {
			return err
		}
		return list.print(a)
	})
	return c
}
