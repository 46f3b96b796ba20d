package messages

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

// benchOptions are the flags of bench.
type benchOptions struct {
	topic    string
	messages int
	size     int
}

// benchRow is a line of bench.
type benchRow struct {
	Phase    string      `json:"phase"` // publish or consume
	Messages uint64      `json:"messages"`
	Seconds  json.Number `json:"seconds"`
	PerS     json.Number `json:"messages_per_s"`
	MBPerS   json.Number `json:"mb_per_s"`
}

// BenchCommand returns the command bench.
func BenchCommand(inv *invocation.Invocation) *cobra.Command {
	o := benchOptions{}
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure publish and consume throughput",
		Long: `Create a temporary topic, publish messages, read them back and delete the topic. This is a quick check
of a running broker; 'make bench' in the source tree also measures latency.

Columns: phase, messages, seconds, messages_per_s, mb_per_s.`,
		Example: `  mortarmq bench --messages 100000 --size 1KiB`,
		Args:    cobra.NoArgs,
	}
	c.Flags().StringVarP(&o.topic, "topic", "t", "",
		"name of the temporary topic, which must not exist (default: generated)")
	c.Flags().IntVarP(&o.messages, "messages", "n", 200_000, "number of messages")
	c.Flags().IntVar(&o.size, "size", 100, "size of each message")
	cli.AcceptSize(c.Flags(), "size")
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		if o.topic == "" {
			o.topic = fmt.Sprintf("bench.%d", time.Now().UnixNano())
		}
		return bench(ctx, inv, &o)
	})
	return c
}

func bench(ctx context.Context, inv *invocation.Invocation, o *benchOptions) error {
	if o.messages < 1 || o.size < 0 || o.size > protocol.MaxValueLen {
		return exit.Usagef("--messages must be at least 1 and --size between 0 and %d", protocol.MaxValueLen)
	}
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	t, err := c.Declare(ctx, o.topic, client.DeclareOptions{})
	if err != nil {
		return inv.BrokerError(err)
	}
	if !t.Created {
		return exit.Usagef("topic %q already exists: choose a new name, because bench deletes its topic afterwards",
			o.topic)
	}
	published, err := benchPublish(ctx, c, o)
	rows := []benchRow{published}
	if err == nil {
		var consumed benchRow
		consumed, err = benchConsume(ctx, c, o)
		rows = append(rows, consumed)
	}
	cleanUp, cancel := inv.RequestContext(context.WithoutCancel(ctx))
	defer cancel()
	if deleteErr := c.DeleteTopic(cleanUp, o.topic); err == nil {
		err = deleteErr
	}
	if err != nil {
		return inv.BrokerError(err)
	}
	return invocation.PrintRows(inv, rows)
}

func newBenchRow(phase string, o *benchOptions, took time.Duration) benchRow {
	s := took.Seconds()
	n := float64(o.messages)
	return benchRow{phase, uint64(o.messages), decimal(s, 3), decimal(n/s, 0), decimal(n*float64(o.size)/s/1e6, 3)}
}

func benchPublish(ctx context.Context, c *client.Client, o *benchOptions) (benchRow, error) {
	p, err := c.NewProducer(ctx, o.topic, client.ProducerOptions{BatchWindow: pubWindow})
	if err != nil {
		return benchRow{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	onResult := func(_ client.Result, err error) {
		if err != nil {
			cancel(err)
		}
	}
	start := time.Now()
	value := make([]byte, o.size)
	for range o.messages {
		if err = p.SendFunc(ctx, client.Record{Value: value}, onResult); err != nil {
			break
		}
	}
	if err == nil {
		err = p.Flush(ctx)
	}
	took := time.Since(start)
	if closeErr := flush(ctx, p); err == nil {
		err = closeErr
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return newBenchRow("publish", o, took), err
}

func benchConsume(ctx context.Context, c *client.Client, o *benchOptions) (benchRow, error) {
	start := time.Now()
	k, err := c.NewConsumer(ctx, o.topic, "bench",
		client.ConsumerOptions{CreditCount: subCreditMessages, CreditBytes: subCreditBytes})
	if err != nil {
		return benchRow{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var n atomic.Int64
	err = k.Run(ctx, func(context.Context, *client.Message) error {
		if n.Add(1) == int64(o.messages) {
			cancel()
		}
		return nil
	})
	took := time.Since(start)
	bounded, cancelClose := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancelClose()
	if closeErr := k.Close(bounded); err == nil {
		err = closeErr
	}
	if got := n.Load(); err == nil && got < int64(o.messages) {
		err = fmt.Errorf("received %d of %d messages: %w", got, o.messages, context.Canceled)
	}
	return newBenchRow("consume", o, took), err
}
