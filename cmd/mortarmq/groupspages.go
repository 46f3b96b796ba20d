package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

// messagePage is a part of the output of groups retries or groups running.
type messagePage[Row any] struct {
	rows  []Row
	total uint64                      // on all pages
	next  *clientadmin.RetriesOptions // nil after the last page
	note  string                      // about the whole list
}

// pageFunc fetches a page. On a spread topic it may return rows together with an error.
type pageFunc[Row any] func(ctx context.Context, adm *clientadmin.Client, topic, group string,
	opts clientadmin.RetriesOptions) (messagePage[Row], error)

// listsMessages gives c the flags and the action of a command that lists some of a group's messages.
func listsMessages[Row any](inv *invocation.Invocation, c *cobra.Command, fetch pageFunc[Row]) *cobra.Command {
	f := newRetryFlags(inv, c, "list only this partition")
	limit := c.Flags().Uint64("limit", 100, "list at most this many messages; 0 lists all")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if f.topic == "" {
			return missingTopic()
		}
		opts := clientadmin.RetriesOptions{FromPartition: f.partition, OnePartition: c.Flags().Changed("partition")}
		return printPages(ctx, inv, f.topic, args[0], opts, *limit, fetch)
	})
	return c
}

func printPages[Row any](ctx context.Context, inv *invocation.Invocation, topic, group string,
	opts clientadmin.RetriesOptions, limit uint64, fetch pageFunc[Row]) error {
	broker, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer broker.Close()
	var rows []Row
	page := messagePage[Row]{next: &opts}
	for page.next != nil && err == nil && (limit == 0 || uint64(len(rows)) < limit) {
		if limit > 0 {
			page.next.Limit = int(min(limit-uint64(len(rows)), protocol.MaxListedRetries))
		}
		ctx, cancel := inv.RequestContext(ctx)
		page, err = fetch(ctx, clientadmin.New(broker), topic, group, *page.next)
		cancel()
		rows = append(rows, page.rows...)
	}
	if err != nil && len(rows) == 0 {
		return inv.TopicError(topic, err)
	}
	if page.next != nil {
		inv.Note("listed %d of %d messages; --limit 0 lists all", len(rows), page.total)
	}
	if page.note != "" {
		inv.Note("%s", page.note)
	}
	return errors.Join(invocation.PrintRows(inv, rows), inv.TopicError(topic, err))
}
