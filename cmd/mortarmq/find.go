package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/msgjson"
)

// findPageTime is how long one call searches at most, so that results appear as they are found and --timeout applies to each.
const findPageTime = time.Second

// findFlags are the flags of find.
type findFlags struct {
	key, id, since, until, format string
	partition, limit              int
}

func (a *app) findCommand() *cobra.Command {
	var o findFlags
	c := &cobra.Command{
		Use:   "find TOPIC (--key KEY | --id ID)",
		Short: "Find stored messages by key or id",
		Long: `Print the stored messages that have a key or message id, by partition and then oldest first. No group is affected.

On a topic with an index ('topics update --index') the broker reads little more than the matches.
Otherwise it scans, and find says so. In a cluster, one healthy node is enough.

Columns: partition, sequence, stored_at, key, value. --format and --json work as for 'mortarmq sub'.
Finding nothing is not an error.`,
		Example: `  mortarmq find orders --key order-1042
  mortarmq find orders --id 7f3a9c --since 2h --json
  mortarmq find orders --key order-1042 --format '%p %s\n'    # the arguments for trace`,
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	f := c.Flags()
	f.StringVar(&o.key, "key", "", "find messages with exactly this key")
	f.StringVar(&o.id, "id", "", "find messages with exactly this id")
	f.StringVar(&o.since, "since", "", "only messages stored at or after this `time`")
	f.StringVar(&o.until, "until", "", "only messages stored before this `time`")
	f.IntVar(&o.partition, "partition", -1, "search only this partition; -1 is all")
	f.IntVar(&o.limit, "limit", 1000, "stop after this many messages; 0 is no limit")
	f.StringVar(&o.format, "format", "", "value, json, or a template")
	a.addReadFrom(c)
	c.RunE = does(func(ctx context.Context, args []string) error {
		opts, err := a.findOptions(c, &o)
		if err != nil {
			return err
		}
		format, err := a.findFormat(o.format)
		if err != nil {
			return err
		}
		broker, err := a.dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		return a.find(ctx, broker, args[0], opts, o.limit, newPrinter(a.stdout, format))
	})
	return c
}

func (a *app) findOptions(c *cobra.Command, o *findFlags) (opts client.FindOptions, err error) {
	switch changed := c.Flags().Changed; {
	case changed("key") == changed("id"):
		return opts, usagef("give either --key or --id")
	case changed("key") && o.key == "":
		return opts, usagef("--key is empty: is a shell variable unset?")
	case o.limit < 0:
		return opts, usagef("--limit is %d: use a positive number, or 0 for no limit", o.limit)
	case o.partition < -1 || o.partition >= maxPartitions:
		return opts, usagef("--partition is %d: use 0 to %d", o.partition, maxPartitions-1)
	}
	opts = client.FindOptions{Key: []byte(o.key), ID: o.id, MaxTime: min(findPageTime, a.timeout/4)}
	if o.partition >= 0 {
		opts.Partitions = []uint16{uint16(o.partition)}
	}
	if c.Flags().Changed("since") {
		opts.Since, err = a.parseTime("since", o.since)
	}
	if err == nil && c.Flags().Changed("until") {
		opts.Until, err = a.parseTime("until", o.until)
	}
	if err == nil && !opts.Until.IsZero() && !opts.Since.Before(opts.Until) {
		err = usagef("--since %s is not before --until %s", o.since, o.until)
	}
	return opts, err
}

func (a *app) findFormat(format string) (formatter, error) {
	switch {
	case a.json && format != "" && format != "json":
		return nil, usagef("--json and --format %s cannot be used together", format)
	case a.json:
		return parseFormat("json", a.terminal)
	case format != "":
		return parseFormat(format, a.terminal)
	case a.terminal:
		t := cli.NewTable("PARTITION", "SEQUENCE", "STORED AT", "KEY", "VALUE")
		return func(dst []byte, m *received) []byte {
			t.Add(m.Partition, m.Sequence, msgjson.Time(m.StoredAt), string(m.Key), string(m.Value))
			return append(dst, t.Render()...)
		}, nil
	}
	return func(dst []byte, m *received) []byte {
		return fmt.Appendf(dst, "%d\t%d\t%s\t%s\t%s\n", m.Partition, m.Sequence, msgjson.Time(m.StoredAt), m.Key, m.Value)
	}, nil
}

// find prints page after page, and says on standard error whatever makes the output slow or incomplete.
func (a *app) find(ctx context.Context, c *client.Client, topic string, opts client.FindOptions, limit int, out *printer) error {
	found, stale, timerStore := 0, false, false
	for {
		if opts.Limit = client.MaxFindLimit; limit > 0 {
			opts.Limit = min(opts.Limit-1, limit-found) + 1 // one more shows whether the limit cuts the output short
		}
		pageCtx, cancel := a.requestContext(ctx)
		page, err := c.Find(pageCtx, topic, opts)
		cancel()
		if err != nil {
			return a.searchError(topic, err)
		}
		if opts.Continue == "" && !page.Indexed {
			a.note("topic %q has no index, so the broker scans it; add one with 'mortarmq topics update NAME --index'", topic)
		}
		if page.Stale && !stale {
			stale = true
			a.note("the node that answered is not a leader with a majority; the newest messages may be missing")
		}
		if page.TimerStore && !timerStore {
			timerStore = true
			a.note("delayed messages that retention has moved to the timer store are not searched; groups still get them")
		}
		for _, m := range page.Messages {
			if found++; limit > 0 && found > limit {
				a.note("stopped after %s, but more match; raise --limit, or use 0 for all", countOf(limit, "message"))
				return out.flush()
			}
			if err := out.print(received{StoredMessage: m, Topic: topic}); err != nil {
				return err
			}
		}
		if opts.Continue = page.Continue; opts.Continue == "" && found == 0 {
			a.note("no message matches")
		}
		if err := out.flush(); err != nil || opts.Continue == "" {
			return err
		}
	}
}

// searchError is brokerError for find and trace.
func (a *app) searchError(topic string, err error) error {
	switch {
	case errors.Is(err, client.ErrInvalidSearch):
		return &failure{exitUsage, err}
	case errors.Is(err, client.ErrNoSuchMessage):
		return &failure{exitRefused, err}
	}
	return a.topicError(topic, err)
}
