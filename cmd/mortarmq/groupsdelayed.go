package main

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/protocol"
)

// delayedRow is a line of groups delayed.
type delayedRow struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
	DueAt     string `json:"due_at"`
	ID        string `json:"id"`
	Key       string `json:"key"`
	Value     string `json:"value"`

	Message msgjson.Delayed `json:"-" column:"-"`
}

// MarshalJSON prints the message as the HTTP API does.
func (r delayedRow) MarshalJSON() ([]byte, error) { return json.Marshal(r.Message) }

func (delayedRow) WhenEmpty() string { return "no delayed message was found" }

func groupsDelayed(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "delayed GROUP --topic TOPIC",
		Short: "List the messages that are not due yet",
		Long: `List the delayed messages that a consumer group will get when they are due, by partition and then oldest
first. Cancelled ones are left out. To cancel one, give its partition, sequence and id to 'mortarmq cancel'.
The command needs the consume grant.

Columns: partition, sequence, due_at, id, key, value (its first 64 KiB). --json uses key_base64 and
value_base64 for bytes that are not UTF-8, and marks a value that was cut.`,
		Example: `  mortarmq groups delayed senders --topic reminders
  mortarmq groups delayed senders --topic reminders --match invoice-7 --json`,
	}
	f := newRetryFlags(inv, c, "list only this partition")
	limit := c.Flags().Uint64("limit", 100, "list at most this many messages; 0 lists all")
	from := c.Flags().String("from", "", "start at this `position`, such as 2/1500 for a partition and a sequence")
	match := c.Flags().String("match", "", "list only the messages with exactly this id or key")
	c.RunE = cli.Action(func(ctx context.Context, args []string) (err error) {
		opts := clientadmin.DelayedOptions{
			FromPartition: f.partition, OnePartition: c.Flags().Changed("partition"), Match: *match,
		}
		switch {
		case f.topic == "":
			return missingTopic()
		case c.Flags().Changed("match") && (*match == "" || len(*match) > math.MaxUint8):
			return exit.Usagef("--match has %d bytes: give an id or key of 1 to %d", len(*match), math.MaxUint8)
		case c.Flags().Changed("from"):
			opts.FromPartition, opts.From, err = parseListPosition(*from)
		}
		if err != nil {
			return err
		}
		if opts.OnePartition && opts.FromPartition != f.partition {
			return exit.Usagef("--from %s is not in --partition %d", *from, f.partition)
		}
		return printDelayed(ctx, inv, f.topic, args[0], opts, *limit)
	})
	return c
}

func parseListPosition(text string) (partition uint16, sequence uint64, err error) {
	first, second, _ := strings.Cut(text, "/")
	p, badPartition := strconv.ParseUint(first, 10, 16)
	sequence, badSequence := strconv.ParseUint(second, 10, 64)
	if badPartition != nil || badSequence != nil {
		return 0, 0, exit.Usagef("--from is %q: give a partition and a sequence, such as 2/1500", text)
	}
	return uint16(p), sequence, nil
}

// printDelayed prints the list as its pages arrive, because it may have millions of messages.
func printDelayed(ctx context.Context, inv *invocation.Invocation, topic, group string,
	opts clientadmin.DelayedOptions, limit uint64) error {
	broker, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer broker.Close()
	out, listed := invocation.NewRowWriter[delayedRow](inv), uint64(0)
	page := clientadmin.DelayedPage{Next: &opts}
	for page.Next != nil && err == nil && (limit == 0 || listed < limit) {
		page.Next.Limit = protocol.MaxListedDelayed
		if limit > 0 {
			page.Next.Limit = int(min(limit-listed, protocol.MaxListedDelayed))
		}
		ctx, cancel := inv.RequestContext(ctx)
		page, err = clientadmin.New(broker).Delayed(ctx, topic, group, *page.Next)
		cancel()
		for _, m := range page.Delayed {
			full := msgjson.DelayedOf(m)
			row := delayedRow{m.Partition, m.Sequence, full.DueAt, m.ID, string(m.Key), string(m.Value), full}
			if err := out.Row(row); err != nil {
				return err
			}
			listed++
		}
	}
	if err != nil && listed == 0 {
		return inv.TopicError(topic, err)
	}
	err = errors.Join(out.End(), inv.TopicError(topic, err))
	if next := page.Next; next != nil {
		inv.Note("more may follow: continue with --from %d/%d, or use --limit 0", next.FromPartition, next.From)
	}
	return err
}
