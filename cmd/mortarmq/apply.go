package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

// applyRow is a line of apply.
type applyRow struct {
	Result string `json:"result"` // created or applied
	Topic  string `json:"topic"`
	Group  string `json:"group,omitempty"`
}

func applyCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "apply FILE",
		Short: "Create or update the topics and consumer groups that a file declares",
		Long: `Create the topics and consumer groups of a JSON file, or give existing ones its settings. The keys are
the flags of 'topics create' and 'groups create', and a list repeats a flag:

  {"topics": {"orders": {"partitions": 12, "retention": "7d",
                         "groups": {"billing": {"shared": true, "max-attempts": 10}}}}}

apply deletes nothing. Topics, groups and settings that the file omits stay as they are, and "from" moves
no existing group. It refuses a change that would remove messages: a lower retention, retention of unread
messages, or new or earlier compaction, also through a Kafka config. Make such a change with
'topics update' first. A higher partition count is applied unless 'topics update' would refuse it.
A group that a worker created without settings becomes what the file declares, and keeps its position.

apply stops at the first error, and is safe to repeat. --timeout applies to each topic and group.

Columns: result (created or applied), topic, group.`,
		Example: `  mortarmq apply topics.json
  mortarmq apply topics.json --check`,
		Args:              cli.Names(1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
	}
	check := c.Flags().Bool("check", false, "only check the file's keys and the form of its values, without a broker")
	convert := c.Flags().Bool("convert", false, convertUsage)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		topics, err := readDeclarations(inv, args[0])
		if err != nil {
			return exit.With(exit.Usage, err)
		}
		if *check {
			return nil
		}
		broker, err := inv.Dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		a := applier{inv: inv, broker: broker, convert: *convert}
		err = a.applyAll(ctx, topics)
		return errors.Join(invocation.PrintRows(inv, a.done), err)
	})
	return c
}

// applier brings a broker's topics and groups in line with declarations.
type applier struct {
	inv     *invocation.Invocation
	broker  *client.Client
	convert bool
	done    []applyRow
}

func (a *applier) applyAll(ctx context.Context, topics []declaredTopic) error {
	for _, t := range topics {
		created, grows, err := a.applyTopic(ctx, t)
		if err != nil {
			return fmt.Errorf("topics.%s: %w", t.name, a.inv.BrokerError(err))
		}
		topicRow := len(a.done)
		a.record(created, t.name, "")
		for _, g := range t.groups {
			created, err := a.applyGroup(ctx, t.name, g)
			if err != nil {
				return fmt.Errorf("topics.%s.groups.%s: %w", t.name, g.name, settingsError(a.inv, err))
			}
			a.record(created, t.name, g.name)
		}
		if !grows {
			continue
		}
		// Partitions come last, so that the broker knows which groups are ordered.
		if err := a.addPartitions(ctx, t); err != nil {
			a.done = slices.Delete(a.done, topicRow, topicRow+1)
			return fmt.Errorf("topics.%s: %w", t.name, a.inv.BrokerError(err))
		}
	}
	return nil
}

func (a *applier) record(created bool, topic, group string) {
	row := applyRow{"applied", topic, group}
	if created {
		row.Result = "created"
	}
	a.done = append(a.done, row)
}

// applyTopic creates a topic or changes its settings. grows reports that it still needs addPartitions.
func (a *applier) applyTopic(ctx context.Context, t declaredTopic) (created, grows bool, err error) {
	ctx, cancel := a.inv.RequestContext(ctx)
	defer cancel()
	settings, err := t.settings.json()
	if err != nil {
		return false, false, err
	}
	existing, err := a.broker.Lookup(ctx, t.name)
	if errors.Is(err, client.ErrUnknownTopic) {
		_, err = a.broker.Declare(ctx, t.name, client.DeclareOptions{Partitions: t.partitions, Settings: settings})
		return true, false, err
	}
	if err != nil {
		return false, false, err
	}
	if t.partitions != 0 && t.partitions < existing.Partitions {
		return false, false, exit.Refusedf("partitions is %d, but the topic has %d, which cannot be lowered",
			t.partitions, existing.Partitions)
	}
	if settings != nil {
		if err := refuseRemoval(ctx, a.broker, t, settings); err != nil {
			return false, false, err
		}
		if err := changeTopic(ctx, a.inv, a.broker, t.name, settings, t.kafka, a.broker.UpdateTopic); err != nil {
			return false, false, err
		}
	}
	return false, t.partitions > existing.Partitions, nil
}

func (a *applier) addPartitions(ctx context.Context, t declaredTopic) error {
	ctx, cancel := a.inv.RequestContext(ctx)
	defer cancel()
	_, err := a.broker.GrowTopic(ctx, t.name, t.partitions, client.GrowOptions{})
	return err
}

func (a *applier) applyGroup(ctx context.Context, topic string, g declaredGroup) (created bool, err error) {
	ctx, cancel := a.inv.RequestContext(ctx)
	defer cancel()
	settings, err := g.settings.json()
	if err != nil {
		return false, err
	}
	opts := client.GroupOptions{Start: g.start, Settings: settings, Convert: a.convert}
	created, err = a.broker.DeclareGroup(ctx, topic, g.name, opts)
	if errors.Is(err, protocol.CodeGroupExistsMismatch) && !impossible(err) {
		err = a.broker.UpdateGroup(ctx, topic, g.name, settings)
	}
	return created, err
}
