package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/groupcheck"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/protocol"
)

func groupsDelete(inv *invocation.Invocation) *cobra.Command {
	var topic string
	var force, kafka bool
	c := &cobra.Command{
		Use:   "delete GROUP --topic TOPIC",
		Short: "Delete a consumer group",
		Long: `Delete a consumer group with its position and settings. Its dead-letter topic is kept. If standard
input is a terminal, the command asks for confirmation unless --yes is given.

A group with members is only deleted with --force. The check for members uses the admin port.

With --kafka, delete a Kafka group's offsets in the topic, through the admin port. No member may subscribe
to that topic, but they may keep reading others. Without --topic, or if it is the group's only topic, the
whole Kafka group is deleted, and all its consumers must be stopped. --force overrides neither rule.
With --topic, a share group's work queue is deleted like any other.

Columns: result (deleted, dry_run or not_found; all exit with 0).`,
		Example: `  mortarmq groups delete billing --topic orders
  mortarmq groups delete analytics --kafka`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	c.Flags().StringVarP(&topic, "topic", "t", "", "topic that the group reads (required without --kafka)")
	c.Flags().BoolVar(&kafka, "kafka", false, "delete the Kafka group of this name")
	c.Flags().BoolVar(&force, "force", false, "delete a native group or work queue even if it has members, ending their subscriptions")
	change := addChangeFlags(inv, c)
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		switch {
		case topic == "" && !kafka:
			return exit.Usagef("%v, or add --kafka for a Kafka group", missingTopic())
		case topic == "" && c.Flags().Changed("topic"):
			return missingTopic()
		}
		effect := previewGroupDeletion(inv, topic, args[0], force)
		if kafka {
			effect = previewKafkaGroupDeletion(inv, topic, args[0], force)
		}
		question := fmt.Sprintf("Delete group %q, and forget which messages it has finished?", args[0])
		if proceed, err := change.confirmDeletion(ctx, effect, question); !proceed {
			return err
		}
		if kafka {
			return deleteKafkaGroup(ctx, inv, topic, args[0], force)
		}
		return deleteGroup(ctx, inv, topic, args[0], force)
	})
	return c
}

func missingTopic() error {
	return exit.Usagef("--topic is missing: name the topic that the group reads")
}

// checkUnused fails if the group exists and has members.
func checkUnused(ctx context.Context, inv *invocation.Invocation, topic, name string) error {
	if err := admin.New(inv).CheckSameBroker(ctx, topic, name); err != nil {
		return err
	}
	s, err := admin.New(inv).Stats(ctx, topic, name)
	if errors.Is(err, admin.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot check whether group %q has members (--force skips the check): %w", name, err)
	}
	if g, ok := s.Group(topic, name); ok {
		if err := groupcheck.Unused(g.Stat(), "--force"); err != nil {
			return exit.Refusedf("%v", err)
		}
	}
	return nil
}

func previewGroupDeletion(inv *invocation.Invocation, topic, name string, force bool) previewer {
	return previewWith(inv, func(ctx context.Context, c *client.Client) (*preview.Report, error) {
		e, err := c.PreviewDeleteGroup(ctx, topic, name)
		if err != nil {
			return nil, err
		}
		r := preview.GroupDeletion(topic, &e)
		if !force {
			if refusal := checkUnused(ctx, inv, topic, name); refusal != nil {
				r.Refusal = refusal.Error()
			}
		}
		return r, nil
	})
}

func deleteGroup(ctx context.Context, inv *invocation.Invocation, topic, name string, force bool) error {
	if !force {
		if err := checkUnused(ctx, inv, topic, name); err != nil {
			return err
		}
	}
	return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
		existed, err := c.DeleteGroup(ctx, topic, name)
		unknownTopic := errors.Is(err, protocol.CodeUnknownTopic)
		if err != nil && !unknownTopic {
			return inv.BrokerError(err)
		}
		switch {
		case unknownTopic:
			inv.Note("there is no topic %q", topic)
		case !existed:
			inv.Note("topic %q has no group %q; for a Kafka group, add --kafka", topic, name)
		}
		return invocation.PrintRow(inv, deletion(existed))
	})
}
