package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// purgeRow is the result of topics purge.
type purgeRow struct {
	Result   string `json:"result"` // purged or dry_run
	Messages uint64 `json:"messages"`
}

func (a *app) topicsPurge() *cobra.Command {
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
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	dryRun := c.Flags().Bool("dry-run", false, "count the messages without removing them")
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = does(func(ctx context.Context, args []string) error {
		topic := args[0]
		broker, err := a.dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		n, err := a.purge(ctx, broker, topic, client.PurgeOptions{DryRun: true})
		if err != nil {
			return err
		}
		a.note("purging permanently removes all messages of topic %q on %s (now %d); its groups and sequence numbers stay", topic, a.server, n)
		if *dryRun {
			return printRow(a, purgeRow{"dry_run", n})
		}
		if !*yes && a.typed() && !a.confirm(ctx, "Purge the topic?") {
			return errors.New("canceled; nothing was removed")
		}
		if n, err = a.purge(ctx, broker, topic, client.PurgeOptions{}); err != nil {
			return err
		}
		return printRow(a, purgeRow{"purged", n})
	})
	return c
}

func (a *app) purge(ctx context.Context, c *client.Client, topic string, opts client.PurgeOptions) (uint64, error) {
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	result, err := c.PurgeTopic(ctx, topic, opts)
	if errors.Is(err, client.ErrUnknownTopic) {
		return 0, noTopic(topic)
	}
	return result.Messages, a.brokerError(err)
}

// confirm asks a question on standard error. Anything but yes, including an interrupt, means no.
func (a *app) confirm(ctx context.Context, question string) bool {
	fmt.Fprintf(a.stderr, "%s [y/N] ", cli.EscapeFor(a.stderr, question))
	answer := make(chan string, 1)
	go func() { // a read from a terminal cannot be interrupted
		line, _ := bufio.NewReader(a.stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false
	case word := <-answer:
		return word == "y" || word == "yes"
	}
}
