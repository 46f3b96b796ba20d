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
	Result string `json:"result"` // created or applied, or a plannedResult
	Topic  string `json:"topic"`
	Group  string `json:"group,omitempty"`
}

func applyCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "apply FILE",
		Short: "Create or update the topics and consumer groups that a file declares",
		Long: `Create the topics and consumer groups of a JSON file, or give existing ones its settings. The keys are
the flags of 'topics create' and 'groups create'. A list repeats a flag, and kafka-config may be an object:

  {"topics": {"orders": {"partitions": 12, "retention": "7d",
                         "groups": {"billing": {"shared": true, "max-attempts": 10}}}}}

apply deletes nothing. Topics, groups and settings that the file omits stay as they are, and "from" moves
no existing group. It refuses a change that would remove or lose messages: a lower retention or durability,
retention of unread messages, or new or earlier compaction, also through a Kafka config. While a group has a
backlog, it also refuses stricter tags, max-age or idle-expiry, and the end of its order. Make such a change
with 'topics update' or 'groups update' first. More partitions are added unless 'topics update' would refuse
them, with the groups as the file declares them.
A group that a worker created without settings becomes what the file declares, and keeps its position.

apply checks the whole file before it changes anything. It stops at the first error, and is safe to repeat.
--timeout applies to each topic and group. A dead-letter topic can be named only once it exists, which
--check assumes.

Columns: result (created or applied; with --dry-run, would_create, would_change or unchanged), topic, group.`,
		Example: `  mortarmq apply topics.json
  mortarmq apply topics.json --dry-run
  mortarmq apply topics.json --check`,
		Args:              cli.Names(1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
	}
	check := c.Flags().Bool("check", false, "only find what an empty broker would refuse, without connecting to one")
	dryRun := c.Flags().Bool("dry-run", false, "compare the file with the broker, without changing anything")
	c.MarkFlagsMutuallyExclusive("check", "dry-run")
	convert := c.Flags().Bool("convert", false, convertUsage)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		topics, err := readDeclarations(inv, args[0])
		if err == nil && *check {
			err = checkOffline(topics)
		}
		if err != nil {
			return exit.Usagef("%v", err)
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
		plans, err := a.plan(ctx, topics)
		if err != nil {
			return err
		}
		if *dryRun {
			return printPlans(inv, plans)
		}
		err = a.applyAll(ctx, plans)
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

// plan finds the refusals that can be known before anything is changed.
func (a *applier) plan(ctx context.Context, topics []declaredTopic) (plans []topicPlan, err error) {
	for _, t := range topics {
		topicCtx, cancel := a.inv.RequestContext(ctx)
		plan, err := planTopic(topicCtx, a.broker, t)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("topics.%s: %w", t.name, a.inv.BrokerError(err))
		}
		for _, g := range t.groups {
			groupCtx, cancel := a.inv.RequestContext(ctx)
			group, err := planGroup(groupCtx, a.broker, t.name, g, a.convert)
			cancel()
			if err != nil {
				return nil, fmt.Errorf("topics.%s.groups.%s: %w", t.name, g.name, settingsError(a.inv, err))
			}
			plan.groupPlans = append(plan.groupPlans, group)
		}
		topicCtx, cancel = a.inv.RequestContext(ctx)
		err = plan.checkNewOrder(topicCtx, a.broker)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("topics.%s: %w", t.name, a.inv.BrokerError(err))
		}
		plans = append(plans, plan)
	}
	return plans, nil
}

func (a *applier) applyAll(ctx context.Context, plans []topicPlan) error {
	for _, t := range plans {
		created, err := a.applyTopic(ctx, t)
		if err != nil {
			return fmt.Errorf("topics.%s: %w", t.name, a.inv.BrokerError(err))
		}
		notePolicy(a.inv, t.name, t.after)
		topicRow := len(a.done)
		a.record(created, t.name, "")
		for _, g := range t.groups {
			created, err := a.applyGroup(ctx, t.name, g)
			if err != nil {
				return fmt.Errorf("topics.%s.groups.%s: %w", t.name, g.name, settingsError(a.inv, err))
			}
			a.record(created, t.name, g.name)
		}
		if !t.grows {
			continue
		}
		// Partitions come last, so that the broker knows which groups are ordered.
		if err := a.addPartitions(ctx, t); err != nil {
			if !t.changes {
				a.done = slices.Delete(a.done, topicRow, topicRow+1)
			}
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

// applyTopic creates a topic or changes its settings.
func (a *applier) applyTopic(ctx context.Context, t topicPlan) (created bool, err error) {
	ctx, cancel := a.inv.RequestContext(ctx)
	defer cancel()
	if !t.exists {
		_, err = a.broker.Declare(ctx, t.name, client.DeclareOptions{Partitions: t.partitions, Settings: t.request})
	} else if t.request != nil {
		err = a.broker.UpdateTopic(ctx, t.name, t.request)
	}
	return !t.exists, err
}

func (a *applier) addPartitions(ctx context.Context, t topicPlan) error {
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
	// Settings that no new group can have may still complete those of an existing one.
	if errors.Is(err, protocol.CodeGroupExistsMismatch) {
		if err := a.broker.UpdateGroup(ctx, topic, g.name, settings); !errors.Is(err, client.ErrUnknownGroup) {
			return false, err
		}
	}
	return created, err
}
