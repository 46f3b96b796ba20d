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
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// purgeRow is the result of topics purge.
type purgeRow struct {
	Result   string `json:"result"` // purged or dry_run
	Messages uint64 `json:"messages"`
}

func topicsPurge(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "purge TOPIC",
		Short: "Remove messages from a topic",
		Long: `Permanently remove all messages of a topic, including delayed and unacknowledged ones. The topic keeps
its settings, its groups and its sequence numbers. Dead letters are in their own topic, which you can
purge too. Messages that a consumer has already received are not recalled, and are not retried.
In each partition the purge stops at the first open Kafka transaction, and says so on standard error.

With --partition, only that partition is purged, and with --before only its messages below that
sequence. A batch of delayed messages is removed whole or not at all. Spread topics refuse both flags.

If standard input is a terminal, the command asks for confirmation unless --yes is given. It needs the
admin grant for the topic.

Columns: result (purged or dry_run), messages.`,
		Example: `  mortarmq topics purge orders --dry-run
  mortarmq topics purge orders --yes
  mortarmq topics purge orders --partition 2 --before 5000
  mortarmq topics purge '$dlq.billing'`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	partition := f.Uint16P("partition", "p", 0, "purge only this partition")
	before := f.Uint64("before", 0, "with --partition: keep the messages from this `sequence` on")
	dryRun := f.Bool("dry-run", false, "count the messages without removing them")
	yes := f.BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		scope := purgeScope{topic: args[0], text: "all messages"}
		switch bounded := f.Changed("before"); {
		case bounded && !f.Changed("partition"):
			return exit.Usagef("--before needs --partition, because each partition has its own sequences")
		case bounded:
			scope.before = map[uint16]uint64{*partition: *before}
			scope.text = fmt.Sprintf("the messages before sequence %d in partition %d", *before, *partition)
		case f.Changed("partition"):
			scope.before = map[uint16]uint64{*partition: client.PurgeAll}
			scope.text = fmt.Sprintf("all messages in partition %d", *partition)
		}
		broker, err := inv.Dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		n, err := scope.purge(ctx, inv, broker, client.PurgeOptions{DryRun: true})
		if err != nil {
			return err
		}
		stays := scope.whatStays(ctx, inv, broker)
		inv.Note("purging permanently removes %s of topic %q on %s (now %d)%s; "+
			"its groups and sequence numbers stay", scope.text, scope.topic, inv.Server, n, stays)
		warnPurge(ctx, inv, scope)
		if *dryRun {
			return invocation.PrintRow(inv, purgeRow{"dry_run", n})
		}
		if !*yes && inv.Interactive() {
			if !inv.Confirm(ctx, "Purge the topic?") {
				return errors.New("canceled; nothing was removed")
			}
			if now := scope.whatStays(ctx, inv, broker); now != "" && now != stays {
				inv.Note("purging %s%s", scope.text, now)
			}
		}
		if n, err = scope.purge(ctx, inv, broker, client.PurgeOptions{}); err != nil {
			return err
		}
		return invocation.PrintRow(inv, purgeRow{"purged", n})
	})
	return c
}

// purgeScope is what a purge removes.
type purgeScope struct {
	topic  string
	before map[uint16]uint64 // nil for the whole topic
	text   string
}

// purge returns how many messages were removed.
func (s purgeScope) purge(ctx context.Context, inv *invocation.Invocation, c *client.Client,
	opts client.PurgeOptions) (uint64, error) {
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	if s.before == nil {
		result, err := c.PurgeTopic(ctx, s.topic, opts)
		return result.Messages, inv.TopicError(s.topic, err)
	}
	result, err := c.PurgeBefore(ctx, s.topic, s.before, opts)
	return result.Messages, inv.TopicError(s.topic, err)
}

// whatStays returns a clause about the messages in the scope that open Kafka transactions keep, or "" if none do.
func (s purgeScope) whatStays(ctx context.Context, inv *invocation.Invocation, c *client.Client) string {
	switch n, err := s.heldBack(ctx, inv, c); {
	case err != nil:
		return ", except any that an open Kafka transaction holds back"
	case n > 0:
		return fmt.Sprintf(", except %s that an open Kafka transaction holds back (purge again once it has ended)",
			cli.Count(int(n), "message"))
	}
	return ""
}

// heldBack counts the messages in the scope beyond the stable ends. It reads the partitions' ends first, so that
// messages published meanwhile do not count.
func (s purgeScope) heldBack(ctx context.Context, inv *invocation.Invocation, c *client.Client) (n uint64, err error) {
	if err := admin.New(inv).CheckSameBroker(ctx, s.topic, ""); err != nil {
		return 0, err
	}
	report, err := admin.New(inv).QuickStats(ctx, s.topic, "")
	if err != nil {
		return 0, err
	}
	t, ok := report.Topic(s.topic)
	if !ok {
		return 0, admin.ErrNotFound
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	limits, err := purgeLimits(ctx, c, t)
	if errors.Is(err, protocol.CodeSpreadTopic) {
		return 0, nil // it has no Kafka transactions
	}
	for p, limit := range limits {
		if int(p) >= len(t.PartitionStats) {
			continue // added meanwhile
		}
		end := t.PartitionStats[p].LastSeq + 1
		if s.before != nil {
			end = min(end, s.before[p])
		}
		n += end - min(end, limit)
	}
	return n, err
}

// purgeLimits returns, by partition, the first sequence that no purge can remove at the moment.
func purgeLimits(ctx context.Context, c *client.Client, t *stat.Topic) (map[uint16]uint64, error) {
	limits := make(map[uint16]uint64, t.Partitions)
	for p := range t.Partitions {
		limits[p] = client.PurgeAll
	}
	result, err := c.PurgeBefore(ctx, t.Name, limits, client.PurgeOptions{DryRun: true})
	return result.Starts, err
}
