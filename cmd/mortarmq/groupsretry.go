package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/protocol"
)

// retryRow is a line of groups retries.
type retryRow msgjson.Retry

func (retryRow) WhenEmpty() string { return "no message waits for a retry" }

// interventionRow is the result of groups retry and groups dead-letter.
type interventionRow struct {
	Result   string `json:"result"`
	Messages uint64 `json:"messages"`
	InFlight uint64 `json:"in_flight"`
	Taken    bool   `json:"taken,omitempty" column:"-"`
}

// retryFlags select messages that wait for a retry.
type retryFlags struct {
	cmd         *cobra.Command
	topic       string
	partition   uint16
	sequence    uint64
	all, dryRun bool
}

// newRetryFlags gives a command the argument GROUP, and the flags --topic and --partition.
func newRetryFlags(inv *invocation.Invocation, c *cobra.Command, partitionUsage string) *retryFlags {
	f := &retryFlags{cmd: c}
	c.Args, c.ValidArgsFunction = cli.Names(1), cli.CompleteArg(admin.New(inv).GroupNames)
	c.Flags().StringVarP(&f.topic, "topic", "t", "", "topic that the group reads (required)")
	c.Flags().Uint16VarP(&f.partition, "partition", "p", 0, partitionUsage)
	cli.CompleteFlag(c, "topic", admin.New(inv).TopicNames)
	return f
}

// newInterventionFlags is newRetryFlags for a command that changes the messages.
func newInterventionFlags(inv *invocation.Invocation, c *cobra.Command) *retryFlags {
	f := newRetryFlags(inv, c, "partition of the message; with --all, the only partition")
	c.Flags().Uint64Var(&f.sequence, "sequence", 0, "`sequence` of the message")
	c.Flags().BoolVar(&f.all, "all", false, "every message that waits for a retry")
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "count the messages without changing anything")
	return f
}

func (f *retryFlags) selection() (which clientadmin.Selection, err error) {
	partitioned, one := f.cmd.Flags().Changed("partition"), f.cmd.Flags().Changed("sequence")
	switch {
	case f.topic == "":
		return which, missingTopic()
	case f.all == one:
		return which, exit.Usagef("give either --partition and --sequence, or --all; " +
			"'mortarmq groups retries' lists the messages that wait")
	case f.all && partitioned:
		return clientadmin.AllWaitingIn(f.partition), nil
	case f.all:
		return clientadmin.AllWaiting(), nil
	case !partitioned:
		return which, exit.Usagef("--sequence needs --partition, because each partition has its own sequences")
	case f.sequence == 0:
		return which, exit.Usagef("--sequence is 0: sequences begin with 1")
	}
	return clientadmin.OneMessage(f.partition, f.sequence), nil
}

// report prints the outcome of a change. result is its name in the output.
func (f *retryFlags) report(inv *invocation.Invocation, result string, r clientadmin.Intervention, err error) error {
	if err != nil {
		if r.Messages > 0 && !f.dryRun {
			inv.Note("the change is incomplete: it took effect for %s; repeat the command",
				cli.Count(int(r.Messages), "message"))
		}
		if errors.Is(err, client.ErrMessageInFlight) {
			inv.Note("wait for the consumer's outcome, or give the message up with 'groups dead-letter --force'")
		}
		if errors.Is(err, protocol.CodeDLQUnavailable) {
			inv.Note("the decision is stored, and the dead letters follow later: check the broker's free space")
		}
		if !f.dryRun && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)) {
			inv.Note("the change may still take effect, as when the broker's disk is stalled: see 'groups retries'")
		}
		return inv.TopicError(f.topic, err)
	}
	took := "took"
	if f.dryRun {
		result, took = "dry_run", "would take"
	}
	if r.Taken {
		inv.Note("warning: %s the message from a consumer, whose handler is not stopped and may still be running "+
			"when the next message of its key starts", took)
	}
	if r.InFlight > 0 {
		inv.Note("left alone: %s that a consumer is trying again", cli.Count(int(r.InFlight), "message"))
	}
	return invocation.PrintRow(inv, interventionRow{result, r.Messages, r.InFlight, r.Taken})
}

func groupsRetries(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "retries GROUP --topic TOPIC",
		Short: "List the messages that wait for a retry",
		Long: `List the messages of a consumer group that have failed and wait for their next attempt. Those that a
consumer has at the moment are only counted, on standard error.

Columns: partition, sequence, failures, last_failure, due_at (none if it is due), blocks_others (later
messages of its key or ordered partition wait for it), error (needs the consume grant).`,
		Example: `  mortarmq groups retries billing --topic orders
  mortarmq groups retries billing --topic orders --partition 3 --limit 0 --json`,
	}
	return listsMessages(inv, c, fetchRetries)
}

func fetchRetries(ctx context.Context, adm *clientadmin.Client, topic, group string,
	opts clientadmin.RetriesOptions) (messagePage[retryRow], error) {
	found, err := adm.Retries(ctx, topic, group, opts)
	page := messagePage[retryRow]{total: found.Total, next: found.Next}
	for _, r := range found.Retries {
		page.rows = append(page.rows, retryRow(msgjson.RetryOf(r)))
	}
	if found.InFlight > 0 {
		page.note = "not listed: " + cli.Count(int(found.InFlight), "message") + " that a consumer is trying again"
	}
	return page, err
}

func groupsRetry(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "retry GROUP --topic TOPIC (--partition N --sequence N | --all)",
		Short: "Retry failed messages now",
		Long: `End the wait of failed messages, so that the consumer group gets them at once, in their key's order.
They keep their count of failed attempts. Messages that a consumer has at the moment are left alone.

It needs the admin grant for the topic. Broadcast groups are refused.

Columns: result (retried or dry_run), messages, in_flight (failed messages that were left alone).`,
		Example: `  mortarmq groups retry billing --topic orders --partition 3 --sequence 1234
  mortarmq groups retry billing --topic orders --all`,
	}
	f := newInterventionFlags(inv, c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		which, err := f.selection()
		if err != nil {
			return err
		}
		return inv.Request(ctx, func(ctx context.Context, broker *client.Client) error {
			opts := clientadmin.RetryNowOptions{DryRun: f.dryRun}
			r, err := clientadmin.New(broker).RetryNow(ctx, f.topic, args[0], which, opts)
			return f.report(inv, "retried", r, err)
		})
	})
	return c
}

func groupsDeadLetter(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "dead-letter GROUP --topic TOPIC (--partition N --sequence N | --all)",
		Short: "Dead-letter failed messages now",
		Long: `Give up messages that wait for a retry, so that their keys move on. They become dead letters with the
reason rejected and their last error; 'dlq redrive' brings them back.

Messages that a consumer has at the moment are left alone. --force takes one such message anyway. That
does not stop its handler, which may still be running when the next message of its key starts.

With --all, the command asks for confirmation if standard input is a terminal, unless --yes is given. It
needs the admin grant for the topic. Broadcast groups are refused.

Columns: result (dead_lettered or dry_run), messages, in_flight (failed messages that were left alone).
JSON adds taken if --force took the message from a consumer.`,
		Example: `  mortarmq groups dead-letter billing --topic orders --partition 3 --sequence 1234
  mortarmq groups dead-letter billing --topic orders --all --dry-run`,
	}
	f := newInterventionFlags(inv, c)
	force := c.Flags().Bool("force", false, "take the one message even from a consumer that is running it")
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		which, err := f.selection()
		switch {
		case err != nil:
			return err
		case f.all && *force:
			return exit.Usagef("--force applies to one message only: name it with --partition and --sequence")
		}
		broker, err := inv.Dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		deadLetter := func(dryRun bool) (clientadmin.Intervention, error) {
			ctx, cancel := inv.RequestContext(ctx)
			defer cancel()
			opts := clientadmin.DeadLetterNowOptions{DryRun: dryRun, Force: *force}
			return clientadmin.New(broker).DeadLetterNow(ctx, f.topic, args[0], which, opts)
		}
		if f.all && !f.dryRun && !*yes && inv.Interactive() {
			r, err := deadLetter(true)
			if err != nil {
				return inv.TopicError(f.topic, err)
			}
			if !inv.Confirm(ctx, fmt.Sprintf("Dead-letter all that wait (now %d)?", r.Messages)) {
				return errors.New("canceled; nothing was dead-lettered")
			}
		}
		r, err := deadLetter(f.dryRun)
		return f.report(inv, "dead_lettered", r, err)
	})
	return c
}
