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
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/benchtarget"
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

With --kafka, use Kafka's protocol, against MortarMQ or any other broker. The producer is idempotent,
has acks=all, neither lingers nor compresses, and fits its batches to the topic's max.message.bytes.
Standard error and the report give the topic's settings and whether it flushes, as the broker confirms
them; the rest is "unknown". The temporary group's name starts with the topic's. Only the --kafka flags
apply to the connection. Repeat a run until a Java broker has warmed up.

An interrupted run prints its figures so far, without the messages in flight, and exits with 1.

Columns: phase, messages, seconds, messages_per_s, mb_per_s. With --rate also: failed, p50_ms,
p99_ms, p999_ms, max_ms.`,
		Example: `  mortarmq bench --messages 100000 --size 1KiB
  mortarmq bench --rate 5000 --duration 30s --consume
  mortarmq bench --size 1KiB --report results
  mortarmq bench --kafka kafka:9092 --kafka-config flush.messages=1 --rate 1000 --consume`,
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
	var target benchTargetFlags
	target.add(c)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		if err := cmp.Or(o.check(c.Flags().Changed), target.check(c.Flags())); err != nil {
			return err
		}
		if o.topic == "" {
			o.topic = fmt.Sprintf("bench.%d", time.Now().UnixNano())
		}
		t, err := target.dial(ctx, inv, &o)
		if err != nil {
			return err
		}
		defer t.Close()
		return bench(ctx, inv, t, &o)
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

func bench(ctx context.Context, inv *invocation.Invocation, t benchtarget.Target, o *benchOptions) error {
	switch {
	case o.report != "":
		return benchReport(ctx, inv, t, o)
	case o.rate > 0:
		rows, err := onBenchTopic(ctx, inv, t, o, benchAtRate)
		if rows == nil {
			return err
		}
		return cmp.Or(err, invocation.PrintRows(inv, rows)) // the figures of a failed run matter most
	default:
		rows, err := onBenchTopic(ctx, inv, t, o, benchAtFullSpeed)
		if rows == nil || (err != nil && ctx.Err() == nil) {
			return err
		}
		return cmp.Or(err, invocation.PrintRows(inv, rows))
	}
}

// onBenchTopic creates the topic, runs a measurement, and deletes the topic.
func onBenchTopic[Row any](ctx context.Context, inv *invocation.Invocation, t benchtarget.Target, o *benchOptions,
	measure func(context.Context, benchtarget.Target, *benchOptions) ([]Row, error),
) ([]Row, error) {
	if err := createBenchTopic(ctx, t, o); err != nil {
		return nil, t.Explain(err)
	}
	for _, line := range t.Conditions() {
		inv.NoteOnce(line, "%s", line)
	}
	if o.rate > 0 {
		inv.Hint("publishing %v messages per second for %v", decimal(o.rate, -1), o.duration)
	}
	rows, err := measure(ctx, t, o)
	deleting, cancel := inv.RequestContext(context.WithoutCancel(ctx))
	defer cancel()
	deleteErr := t.DeleteTopic(deleting)
	if deleteErr != nil {
		inv.Note("topic %s could not be deleted; delete it yourself", o.topic)
	}
	return rows, t.Explain(cmp.Or(err, deleteErr))
}

// createBenchTopic waits for the response for a while after an interrupt, since only a topic that is known to be new
// may be deleted.
func createBenchTopic(ctx context.Context, t benchtarget.Target, o *benchOptions) error {
	creating, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(benchGrace, cancel) })()
	created, err := t.CreateTopic(creating)
	if err == nil && !created {
		return exit.Usagef(
			"topic %q already exists: choose a new name, because bench deletes its topic afterwards", o.topic)
	}
	return err
}

// benchAtFullSpeed returns a row for each phase that has begun, also with an error.
func benchAtFullSpeed(ctx context.Context, t benchtarget.Target, o *benchOptions) ([]benchRow, error) {
	p, err := t.NewProducer(ctx, 0)
	if err != nil {
		return nil, err
	}
	published, err := benchPublish(ctx, p, o)
	if err != nil {
		return []benchRow{published}, err
	}
	consumed, err := benchConsume(ctx, t, o)
	return []benchRow{published, consumed}, err
}

func newBenchRow(phase string, messages uint64, size int, took time.Duration) benchRow {
	s := took.Seconds()
	n := float64(messages)
	return benchRow{phase, messages, decimal(s, 3), decimal(n/s, 0), decimal(n*float64(size)/s/1e6, 3)}
}

// cancelOnError returns a callback for SendFunc.
func cancelOnError(cancel context.CancelCauseFunc) func(client.Result, error) {
	return func(_ client.Result, err error) {
		if err != nil {
			cancel(err)
		}
	}
}

// benchPublish closes p. Its row counts the messages that were acknowledged.
func benchPublish(ctx context.Context, p benchtarget.Producer, o *benchOptions) (_ benchRow, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var acknowledged atomic.Uint64
	onResult := func(_ client.Result, err error) {
		if err != nil {
			cancel(err)
		} else {
			acknowledged.Add(1)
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
	took, soFar := max(time.Since(start), 1), acknowledged.Load()
	if closeErr := flush(ctx, p); err == nil {
		err = closeErr
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if err != nil {
		return newBenchRow("publish", soFar, o.size, took), err
	}
	return newBenchRow("publish", uint64(o.messages), o.size, took), nil
}

// benchConsume does not time joining the group, which Kafka delays by seconds.
func benchConsume(ctx context.Context, t benchtarget.Target, o *benchOptions) (benchRow, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var start, end time.Time
	var received atomic.Int64
	stoppedAt := make(chan time.Time, 1) // leaving the group is not timed either
	context.AfterFunc(ctx, func() { stoppedAt <- time.Now() })
	err := t.Consume(ctx, benchtarget.Handler{
		Backlog: true,
		Joined:  func() { start = time.Now() },
		Receive: func(int, []byte) {
			if received.Add(1) == int64(o.messages) {
				end = time.Now()
				cancel()
			}
		},
	})
	cancel()
	got := min(received.Load(), int64(o.messages))
	if got < int64(o.messages) {
		err = cmp.Or(err, fmt.Errorf("received %d of %d messages: %w", got, o.messages, context.Canceled))
		end = start
		if got > 0 {
			end = <-stoppedAt
		}
	}
	return newBenchRow("consume", uint64(got), o.size, max(end.Sub(start), 1)), err
}
