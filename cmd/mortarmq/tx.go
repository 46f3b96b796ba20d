package main

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/messages"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/protocol"
)

// txRow is a line of tx list.
type txRow struct {
	Handle    string      `json:"handle"`
	Topic     string      `json:"topic"`
	Partition uint16      `json:"partition"`
	Group     string      `json:"producer_group"`
	Prepared  string      `json:"prepared"`
	Checks    int         `json:"checks"`
	Key       cli.Payload `json:"key"`
	Bytes     int         `json:"value_bytes"`
}

func txCommand(inv *invocation.Invocation) *cobra.Command {
	c := cli.Group("tx", "Prepare, list, commit and roll back transactional messages", txPrepare(inv), txList(inv),
		txCommit(inv), txRollback(inv))
	c.SuggestFor = []string{"transaction", "transactions"}
	return c
}

// txPrepareOptions are the flags of tx prepare.
type txPrepareOptions struct {
	group, key string
	properties messages.PropertyFlags
	delay      time.Duration
	producer   client.TxProducerOptions
}

func (o *txPrepareOptions) check() error {
	if o.group == "" {
		return exit.Usagef("--producer-group is required: it names the producers that may decide the transaction")
	}
	if err := protocol.ValidateGroup([]byte(o.group)); err != nil {
		return exit.Usagef("--producer-group: %w", err)
	}
	for _, f := range []struct {
		name  string
		value time.Duration
	}{{"check-after", o.producer.CheckAfter}, {"check-interval", o.producer.CheckInterval},
		{"decide-within", o.producer.Timeout}} {
		if ms := f.value.Milliseconds(); ms < protocol.MinTxWaitMs || ms > protocol.MaxTxWaitMs {
			return exit.Usagef("--%s is %v: use 100ms to 7d", f.name, f.value)
		}
	}
	if n := o.producer.MaxChecks; n < 1 || n > math.MaxUint16 {
		return exit.Usagef("--max-checks is %d: use 1 to %d", n, math.MaxUint16)
	}
	return nil
}

func txPrepare(inv *invocation.Invocation) *cobra.Command {
	o := txPrepareOptions{producer: client.TxProducerOptions{
		CheckAfter: client.DefaultTxCheckAfter, CheckInterval: client.DefaultTxCheckInterval,
		Timeout: client.DefaultTxTimeout,
	}}
	c := &cobra.Command{
		Use:   "prepare TOPIC VALUE",
		Short: "Store a message that stays invisible until it is committed",
		Long: `Store VALUE durably without delivering it, and print a handle for 'tx commit' or 'tx rollback'.

While the transaction is pending, the broker asks the connected producers of the producer group about it.
If nobody decides, the message moves to the group's dead-letter topic: see 'dlq list PRODUCER_GROUP'.

Columns: handle.`,
		Example: `  handle=$(mortarmq tx prepare orders '{"id":17}' --producer-group checkout)
  mortarmq tx prepare orders paid --producer-group checkout --key customer-7 --decide-within 10m`,
		Args:              cobra.MatchAll(cli.AtLeastOne, valueFollows),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	f.StringVar(&o.group, "producer-group", "", "the `group` whose producers may decide the transaction (required)")
	f.StringVarP(&o.key, "key", "k", "", "the message's key")
	f.BoolVar(&o.producer.Murmur2, "murmur2", false, messages.Murmur2Usage)
	o.properties.Add(f)
	f.Var(cli.Duration{Value: &o.delay}, "delay", "delay delivery by this long after the commit, up to 40d")
	f.Var(cli.Duration{Value: &o.producer.CheckAfter}, "check-after", "time until the producer group is first asked")
	f.Var(cli.Duration{Value: &o.producer.CheckInterval}, "check-interval", "time between checks")
	f.IntVar(&o.producer.MaxChecks, "max-checks", client.DefaultTxMaxChecks,
		"dead-letter the message after this many unanswered checks")
	f.Var(cli.Duration{Value: &o.producer.Timeout}, "decide-within",
		"dead-letter the message if it is undecided after this long, up to 7d")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if err := o.check(); err != nil {
			return err
		}
		m := client.Record{Key: []byte(o.key), Value: []byte(args[1]), Delay: o.delay}
		o.properties.Apply(&m.Properties)
		return withTxProducer(ctx, inv, args[0], o.group, o.producer,
			func(ctx context.Context, p *client.TxProducer) error {
				h, err := p.Prepare(ctx, m)
				if errors.Is(err, client.ErrTxTooLarge) || errors.Is(err, client.ErrDelay) ||
					errors.Is(err, client.ErrInvalidProperties) {
					return exit.Usagef("%w", err)
				}
				if err != nil {
					return inv.BrokerError(err)
				}
				return invocation.PrintRow(inv, struct {
					Handle string `json:"handle"`
				}{h.String()})
			})
	})
	return c
}

// valueFollows wants exactly two arguments. Unlike a name, the second may be empty.
func valueFollows(cmd *cobra.Command, args []string) error {
	if len(args) == 2 {
		return nil
	}
	return cli.Names(2)(cmd, args)
}

// withTxProducer calls do with a producer that answers no checks, within the time of one request.
func withTxProducer(ctx context.Context, inv *invocation.Invocation, topic, group string, opts client.TxProducerOptions,
	do func(context.Context, *client.TxProducer) error) error {
	if err := protocol.ValidateTopic([]byte(topic)); err != nil {
		return exit.Usagef("%w", err)
	}
	return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
		p, err := c.NewTxProducer(ctx, topic, group, opts)
		if err != nil {
			return inv.BrokerError(err)
		}
		defer p.Close()
		return do(ctx, p)
	})
}

// txDecide runs a command whose argument is a handle.
func txDecide(inv *invocation.Invocation,
	decide func(context.Context, *client.TxProducer, client.TxHandle) error) func(*cobra.Command, []string) error {
	return cli.Action(func(ctx context.Context, args []string) error {
		h, err := client.ParseTxHandle(args[0])
		if err != nil {
			return exit.Usagef("%w; 'mortarmq tx list' prints the handles", err)
		}
		return withTxProducer(ctx, inv, h.Topic, h.Group, client.TxProducerOptions{},
			func(ctx context.Context, p *client.TxProducer) error {
				return decide(ctx, p, h)
			})
	})
}

func txCommit(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:   "commit HANDLE",
		Short: "Publish a prepared message",
		Long: `Publish a prepared message to its topic. Running it again publishes nothing and prints the same result.
A transaction that was rolled back or dead-lettered is refused.

Columns: topic, partition, sequence.`,
		Example: `  mortarmq tx commit "$handle"`,
		Args:    cli.Names(1),
		RunE: txDecide(inv, func(ctx context.Context, p *client.TxProducer, h client.TxHandle) error {
			sequence, err := p.Commit(ctx, h)
			if err != nil {
				return inv.BrokerError(err)
			}
			return invocation.PrintRow(inv, struct {
				Topic     string `json:"topic"`
				Partition uint16 `json:"partition"`
				Sequence  uint64 `json:"sequence"`
			}{h.Topic, h.Partition, sequence})
		}),
	}
}

func txRollback(inv *invocation.Invocation) *cobra.Command {
	return &cobra.Command{
		Use:        "rollback HANDLE",
		SuggestFor: []string{"abort"},
		Short:      "Discard a prepared message",
		Long: `Discard a prepared message. Running it again is harmless. A transaction that was committed or
dead-lettered is refused.

Columns: handle.`,
		Example: `  mortarmq tx rollback "$handle"`,
		Args:    cli.Names(1),
		RunE: txDecide(inv, func(ctx context.Context, p *client.TxProducer, h client.TxHandle) error {
			if err := p.Rollback(ctx, h); err != nil {
				return inv.BrokerError(err)
			}
			return invocation.PrintRow(inv, struct {
				Handle string `json:"handle"`
			}{h.String()})
		}),
	}
}

func txList(inv *invocation.Invocation) *cobra.Command {
	var filter client.TxFilter
	c := &cobra.Command{
		Use:   "list [TOPIC]",
		Short: "List pending transactions",
		Long: `List the transactions that are prepared and have not ended, of one topic or of all.

Columns: handle, topic, partition, producer_group, prepared, checks (sent by the current leader), key, value_bytes.`,
		Example: `  mortarmq tx list
  mortarmq tx list orders --producer-group checkout --json`,
		Args: func(cmd *cobra.Command, args []string) error {
			return cli.Names(min(len(args), 1))(cmd, args)
		},
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	c.Flags().StringVar(&filter.Group, "producer-group", "", "only transactions of this producer `group`")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if err := protocol.ValidateGroup([]byte(filter.Group)); err != nil && c.Flags().Changed("producer-group") {
			return exit.Usagef("--producer-group: %w", err)
		}
		if len(args) > 0 {
			filter.Topic = args[0]
		}
		var rows []txRow
		err := inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			for tx, err := range c.PendingTxs(ctx, filter) {
				if err != nil {
					return inv.BrokerError(err)
				}
				h := tx.Handle
				rows = append(rows, txRow{h.String(), h.Topic, h.Partition, h.Group, msgjson.Time(tx.PreparedAt),
					tx.Checks, cli.Payload{Bytes: tx.Key}, tx.ValueLen})
			}
			return nil
		})
		if err != nil {
			return err
		}
		return invocation.PrintRows(inv, rows)
	})
	return c
}
