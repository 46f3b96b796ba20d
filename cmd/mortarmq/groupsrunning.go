package main

import (
	"context"

	"github.com/spf13/cobra"

	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// runningRow is a line of groups running.
type runningRow msgjson.Running

func (runningRow) WhenEmpty() string { return "no consumer has a message" }

func groupsRunning(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "running GROUP --topic TOPIC",
		Short: "List the messages that consumers are working on",
		Long: `List the messages that the members of a consumer group have, including those that they have prefetched.
'groups describe' names a work queue's oldest job, and 'groups dead-letter --force' gives up one that hangs.

Columns: partition, sequence, attempt, member (0 if the lease has outlasted it), client, lease_until
(when the attempt fails, unless the consumer renews its lease).`,
		Example: `  mortarmq groups running senders --topic mail
  mortarmq groups running senders --topic mail --partition 3 --limit 0 --json`,
	}
	return listsMessages(inv, c, fetchRunning)
}

func fetchRunning(ctx context.Context, adm *clientadmin.Client, topic, group string,
	opts clientadmin.RunningOptions) (messagePage[runningRow], error) {
	found, err := adm.Running(ctx, topic, group, opts)
	page := messagePage[runningRow]{total: found.Total, next: found.Next}
	for _, m := range found.Running {
		page.rows = append(page.rows, runningRow(msgjson.RunningOf(m)))
	}
	return page, err
}
