package messages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// findPageTime bounds one search call, so that results appear promptly and --timeout applies to each call.
const findPageTime = time.Second

// findFlags are the flags of find.
type findFlags struct {
	key, id, since, until, format string
	partition, limit              int
}

// FindCommand returns the command find.
func FindCommand(inv *invocation.Invocation) *cobra.Command {
	var o findFlags
	c := &cobra.Command{
		Use:   "find TOPIC (--key KEY | --id ID)",
		Short: "Find stored messages by key or id",
		Long: `Print the stored messages that have a key or message id, by partition and then oldest first. No group is affected.

On a topic with an index ('topics update --index') the broker reads little more than the matches.
Otherwise it scans, and find says so. In a cluster, one healthy node is enough.

Columns: partition, sequence, stored_at, key, value. --format and --json work as for 'mortarmq sub'.
A terminal also shows which messages are cancelled. JSON has "cancelled" for those, and due_at for
delayed ones. Finding nothing is not an error.`,
		Example: `  mortarmq find orders --key order-1042
  mortarmq find orders --id 7f3a9c --since 2h --json
  mortarmq find orders --key order-1042 --format '%p %s\n'    # the arguments for trace`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	f.StringVarP(&o.key, "key", "k", "", "find messages with exactly this key")
	f.StringVar(&o.id, "id", "", "find messages with exactly this id")
	f.StringVar(&o.since, "since", "", "only messages stored at or after this `time`")
	f.StringVar(&o.until, "until", "", "only messages stored before this `time`")
	f.IntVarP(&o.partition, "partition", "p", -1, "search only this partition; -1 is all")
	f.IntVarP(&o.limit, "limit", "n", 1000, "stop after this many messages; 0 is no limit")
	f.StringVarP(&o.format, "format", "f", "", "value, json, or a template")
	inv.AddReadFrom(c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		opts, err := findOptions(inv, c, &o)
		if err != nil {
			return err
		}
		format, err := findFormat(inv, o.format)
		if err != nil {
			return err
		}
		broker, err := inv.Dial(ctx)
		if err != nil {
			return err
		}
		defer broker.Close()
		return find(ctx, inv, broker, args[0], opts, o.limit, newPrinter(inv.Stdout, format))
	})
	return c
}

func findOptions(inv *invocation.Invocation, c *cobra.Command, o *findFlags) (opts client.FindOptions, err error) {
	switch changed := c.Flags().Changed; {
	case changed("key") == changed("id"):
		return opts, exit.Usagef("give either --key or --id")
	case changed("key") && o.key == "":
		return opts, exit.Usagef("--key is empty: is a shell variable unset?")
	case o.limit < 0:
		return opts, exit.Usagef("--limit is %d: use a positive number, or 0 for no limit", o.limit)
	case o.partition < -1 || o.partition >= invocation.MaxPartitions:
		return opts, exit.Usagef("--partition is %d: use 0 to %d", o.partition, invocation.MaxPartitions-1)
	}
	opts = client.FindOptions{Key: []byte(o.key), ID: o.id, MaxTime: min(findPageTime, inv.Timeout/4)}
	if o.partition >= 0 {
		opts.Partitions = []uint16{uint16(o.partition)}
	}
	if c.Flags().Changed("since") {
		opts.Since, err = inv.ParseTime("since", o.since)
	}
	if err == nil && c.Flags().Changed("until") {
		opts.Until, err = inv.ParseTime("until", o.until)
	}
	if err == nil && !opts.Until.IsZero() && !opts.Since.Before(opts.Until) {
		err = exit.Usagef("--since %s is not before --until %s", o.since, o.until)
	}
	return opts, err
}

func findFormat(inv *invocation.Invocation, format string) (formatter, error) {
	switch {
	case inv.JSON && format != "" && format != "json":
		return nil, exit.Usagef("--json and --format %s cannot be used together", format)
	case inv.JSON, format == "json":
		return formatter(formatFoundJSON).escapedIf(inv.Terminal), nil
	case format != "":
		return parseFormat(format, inv.Terminal)
	case inv.Terminal:
		t := cli.NewTable("PARTITION", "SEQUENCE", "STORED AT", "STATE", "KEY", "VALUE")
		return func(dst []byte, m *received) []byte {
			state := "stored"
			if m.Cancelled {
				state = "cancelled"
			}
			t.Add(m.Partition, m.Sequence, msgjson.Time(m.StoredAt), state, string(m.Key), string(m.Value))
			return append(dst, t.Render()...)
		}, nil
	}
	return func(dst []byte, m *received) []byte {
		return fmt.Appendf(dst, "%d\t%d\t%s\t%s\t%s\n", m.Partition, m.Sequence,
			msgjson.Time(m.StoredAt), m.Key, m.Value)
	}, nil
}

// find prints all pages of results, and notes anything that makes the search slow or incomplete.
func find(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic string, opts client.FindOptions,
	limit int, out *printer) error {
	found, stale, timerStore := 0, false, false
	for {
		opts.Limit = client.MaxFindLimit
		if limit > 0 {
			opts.Limit = min(opts.Limit-1, limit-found) + 1 // one more shows whether the limit cuts the output short
		}
		pageCtx, cancel := inv.RequestContext(ctx)
		page, err := c.Find(pageCtx, topic, opts)
		cancel()
		if err != nil {
			return searchError(inv, topic, err)
		}
		if opts.Continue == "" && !page.Indexed {
			inv.Note("topic %q has no index, so the broker scans it; "+
				"add one with 'mortarmq topics update NAME --index'", topic)
		}
		if page.Stale && !stale {
			stale = true
			inv.Note("the node that answered is not a leader with a majority; the newest messages may be missing")
		}
		if page.TimerStore && !timerStore {
			timerStore = true
			inv.Note(
				"delayed messages that retention has moved to the timer store are not searched; groups still get them")
		}
		for _, m := range page.Messages {
			if found++; limit > 0 && found > limit {
				inv.Note("stopped after %s, but more match; raise --limit, or use 0 for all",
					cli.Count(limit, "message"))
				return out.flush()
			}
			if err := out.print(received{StoredMessage: m, Topic: topic}); err != nil {
				return err
			}
		}
		opts.Continue = page.Continue
		if opts.Continue == "" && found == 0 {
			inv.Note("no message matches")
		}
		if err := out.flush(); err != nil || opts.Continue == "" {
			return err
		}
	}
}

// searchError is BrokerError for find and trace.
func searchError(inv *invocation.Invocation, topic string, err error) error {
	switch {
	case errors.Is(err, client.ErrInvalidSearch):
		return exit.With(exit.Usage, err)
	case errors.Is(err, client.ErrNoSuchMessage):
		return exit.With(exit.Refused, err)
	}
	return inv.TopicError(topic, err)
}
