package messages

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// cancelRow is the result of cancel.
type cancelRow struct {
	Result    string `json:"result"`
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
}

// CancelCommand returns the command cancel.
func CancelCommand(inv *invocation.Invocation) *cobra.Command {
	var target client.CancelTarget
	c := &cobra.Command{
		Use:        "cancel TOPIC",
		SuggestFor: []string{"recall", "revoke"},
		Short:      "Keep consumer groups from starting a message",
		Long: `Cancel a message, so that no consumer group starts it again, not even a new or reset one. It gets no
dead letter, and its id is free again. Cancelling twice succeeds. The message is not erased: 'find',
'sub' without a group and Kafka consumers outside share groups still get it. A repeated cancel by
--id alone also cancels a replacement with that id.

--id finds a message of 'pub --dedup' while its id is held. Repeat the --key, --murmur2 or --partition
that it was published with. --partition and --sequence name any message, and --id must then be its id.
With --id the command needs the publish grant, and otherwise the admin grant.

The exit code is 4, and nothing is changed, if the message is unknown, a consumer has it, or every
group has finished it. On an upgraded broker the command requires 'cluster finalize'.

Columns: result (cancelled), partition, sequence.`,
		Example: `  mortarmq cancel reminders --id invoice-7
  mortarmq cancel reminders --id invoice-7 --key customer-3
  mortarmq cancel reminders --partition 0 --sequence 12`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	f.StringVar(&target.ID, "id", "", "id of the message")
	key := f.StringP("key", "k", "", "key that the message was published with")
	f.BoolVar(&target.Murmur2, "murmur2", false, Murmur2Usage)
	f.Uint16VarP(&target.Partition, "partition", "p", 0, "partition of the message")
	f.Uint64Var(&target.Sequence, "sequence", 0, "`sequence` of the message")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		target.Key, target.InPartition = []byte(*key), f.Changed("partition")
		if err := checkCancel(f, target); err != nil {
			return err
		}
		return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			r, err := c.Cancel(ctx, args[0], target)
			switch {
			case err == nil:
				return invocation.PrintRow(inv, cancelRow{"cancelled", r.Partition, r.Sequence})
			case errors.Is(err, client.ErrUnknownMessage) && target.Sequence == 0:
				inv.Note("--id alone finds a message of 'pub --dedup' within its window, and needs the same --key")
				inv.Note("for any other message, add the --partition and --sequence that 'groups delayed' lists")
			case ctx.Err() != nil:
				inv.Note("the message may or may not be cancelled: repeat the command")
			}
			return inv.TopicError(args[0], err)
		})
	})
	return c
}

func checkCancel(f *pflag.FlagSet, target client.CancelTarget) error {
	switch positioned := f.Changed("sequence"); {
	case !positioned && target.ID == "":
		return exit.Usagef("give --id, or --partition and --sequence; 'mortarmq find' prints a message's position")
	case positioned && !target.InPartition:
		return exit.Usagef("--sequence needs --partition, because each partition has its own sequences")
	case positioned && target.Sequence == 0:
		return exit.Usagef("--sequence is 0: sequences begin with 1")
	case positioned && len(target.Key) > 0:
		return exit.Usagef("--key only finds the partition, and is not compared with the message's: " +
			"omit it with --sequence")
	}
	if err := target.Validate(); err != nil {
		return exit.With(exit.Usage, err)
	}
	return nil
}
