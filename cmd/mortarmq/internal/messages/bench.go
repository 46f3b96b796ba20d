package messages

import (
	"cmp"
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
	rate     float64
	duration time.Duration
	consume  bool
	report   string
}

// benchRow is a line of bench.
type benchRow struct {
	Phase    string      `json:"phase"` // publish, consume or deliver
	Messages uint64      `json:"messages"`
	Seconds  json.Number `json:"seconds"`
	PerS     json.Number `json:"messages_per_s"`
	MBPerS   json.Number `json:"mb_per_s"`
}

// BenchCommand returns the command bench.
func BenchCommand(inv *invocation.Invocation) *cobra.Command {
	o := benchOptions{duration: 10 * time.Second}
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput, or latency at fixed rates",
		Long: `Create a temporary topic, publish messages, read them back and delete the topic. This is a quick check
of a running broker.

With --rate, publish on a fixed schedule for --duration instead. Latency runs from the time a message
is due until its OK, so a stall also counts for the messages that it holds up. If messages_per_s is
below the rate, the broker or this client did not keep up. A message has failed if it is refused, or
unacknowledged 10 seconds after the run; the exit code is then not 0. --consume adds the phase
deliver, whose latency ends when a consumer has the message.

With --report, measure throughput, and then both latencies at rising rates until the broker is
saturated. That slows down its other clients. The directory gets a web page with charts.

Columns: phase, messages, seconds, messages_per_s, mb_per_s. With --rate also: failed, p50_ms,
p99_ms, p999_ms, max_ms.`,
		Example: `  mortarmq bench --messages 100000 --size 1KiB
  mortarmq bench --rate 5000 --duration 30s --consume
  mortarmq bench --size 1KiB --report results`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringVarP(&o.topic, "topic", "t", "",
		"name of the temporary topic, which must not exist (default: generated)")
	c.Flags().IntVarP(&o.messages, "messages", "n", 200_000, "number of messages")
	c.Flags().IntVar(&o.size, "size", 100, "size of each message")
	cli.AcceptSize(c.Flags(), "size")
	c.Flags().Float64Var(&o.rate, "rate", 0, "messages per second, up to 10 million; measures latency")
	c.Flags().Var(cli.Duration{Value: &o.duration}, "duration", "length of a run at a fixed rate, up to 24h")
	c.Flags().BoolVar(&o.consume, "consume", false, "with --rate, also measure the latency until delivery")
	c.Flags().StringVar(&o.report, "report", "", "measure at rising rates, and write charts to this `directory`")
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		if err := o.check(c.Flags().Changed); err != nil {
			return err
		}
		if o.topic == "" {
			o.topic = fmt.Sprintf("bench.%d", time.Now().UnixNano())
		}
		return bench(ctx, inv, &o)
	})
	return c
}

func (o *benchOptions) check(given func(flag string) bool) error {
	switch {
	case o.messages < 1:
		return exit.Usagef("--messages must be at least 1")
	case o.size < 0 || o.size > protocol.MaxValueLen:
		return exit.Usagef("--size must be between 0 and %d", protocol.MaxValueLen)
	case given("report") && (o.report == "" || given("rate")):
		return exit.Usagef("--report needs a directory, and cannot be combined with --rate")
	case given("duration") && !given("rate") && !given("report"):
		return exit.Usagef("--duration needs --rate or --report; use --messages for a run at full speed")
	case o.consume && !given("rate") && !given("report"):
		return exit.Usagef("--consume needs --rate; a run at full speed reads its messages back anyway")
	case (o.consume || given("report")) && o.size < benchNumberBytes:
		return exit.Usagef("--size must be at least %d to measure delivery", benchNumberBytes)
	case given("rate") && given("messages"):
		return exit.Usagef("--messages cannot be combined with --rate; use --duration")
	case given("rate") && !(o.rate > 0 && o.rate <= maxBenchRate):
		return exit.Usagef("--rate must be above 0 and at most %d", maxBenchRate)
	case o.duration <= 0 || o.duration > maxBenchDuration:
		return exit.Usagef("--duration must be above 0 and at most 24h")
	}
	return nil
}

func bench(ctx context.Context, inv *invocation.Invocation, o *benchOptions) error {
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	switch {
	case o.report != "":
		return benchReport(ctx, inv, c, o)
	case o.rate > 0:
		rows, err := onBenchTopic(ctx, inv, c, o, benchAtRate)
		if rows == nil {
			return err
		}
		return cmp.Or(err, invocation.PrintRows(inv, rows)) // the figures of a failed run matter most
	default:
		rows, err := onBenchTopic(ctx, inv, c, o, benchAtFullSpeed)
		if err != nil {
			return err
		}
		return invocation.PrintRows(inv, rows)
	}
}

// onBenchTopic creates the topic, runs a measurement, and deletes the topic.
func onBenchTopic[Row any](ctx context.Context, inv *invocation.Invocation, c *client.Client, o *benchOptions,
	measure func(context.Context, *client.Client, *benchOptions) ([]Row, error),
) ([]Row, error) {
	t, err := c.Declare(ctx, o.topic, client.DeclareOptions{})
	if err != nil {
		return nil, inv.BrokerError(err)
	}
	if !t.Created {
		return nil, exit.Usagef(
			"topic %q already exists: choose a new name, because bench deletes its topic afterwards", o.topic)
	}
	if o.rate > 0 {
		inv.Hint("publishing %v messages per second for %v", decimal(o.rate, -1), o.duration)
	}
	rows, err := measure(ctx, c, o)
	deleting, cancel := inv.RequestContext(context.WithoutCancel(ctx))
	defer cancel()
	return rows, inv.BrokerError(cmp.Or(err, c.DeleteTopic(deleting, o.topic)))
}

func benchAtFullSpeed(ctx context.Context, c *client.Client, o *benchOptions) ([]benchRow, error) {
	published, err := benchPublish(ctx, c, o)
	if err != nil {
		return nil, err
	}
	consumed, err := benchConsume(ctx, c, o)
	return []benchRow{published, consumed}, err
}

func newBenchRow(phase string, messages uint64, size int, took time.Duration) benchRow {
	s := took.Seconds()
	n := float64(messages)
	return benchRow{phase, messages, decimal(s, 3), decimal(n/s, 0), decimal(n*float64(size)/s/1e6, 3)}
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
	return newBenchRow("publish", uint64(o.messages), o.size, took), err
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
	return newBenchRow("consume", uint64(o.messages), o.size, took), err
}
