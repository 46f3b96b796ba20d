package mortarotel_test

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/mortarotel"
)

// sender is a plain or a traced producer.
type sender interface {
	Send(context.Context, client.Record) (client.Result, error)
	SendFunc(context.Context, client.Record, func(client.Result, error)) error
	SendBatch(context.Context, []client.Record) (client.BatchResult, error)
	Flush(context.Context) error
}

// workload is a way to publish. One run of it makes the given number of calls.
type workload struct {
	name                   string
	calls, messagesPerCall int
	call                   func(context.Context, sender) error
}

// cpuPerMessage makes one run, and returns this process's CPU time for each message, in nanoseconds.
func (w workload) cpuPerMessage(ctx context.Context, b *testing.B, s sender) float64 {
	var before, after syscall.Rusage
	check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	for range w.calls {
		if err := w.call(ctx, s); err != nil {
			b.Fatal(err)
		}
	}
	check(b, s.Flush(ctx))
	check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	used := after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano()
	return float64(used) / float64(w.calls*w.messagesPerCall)
}

// BenchmarkUnsampled measures what tracing adds to a producer's CPU time when nothing is sampled. Plain and traced runs
// alternate, so that both see the same machine. It reports the quartiles of the extra time.
func BenchmarkUnsampled(b *testing.B) {
	record := client.Record{Value: make([]byte, 100)}
	large := client.Record{Value: make([]byte, 1024)}
	batch := slices.Repeat([]client.Record{record}, 500)
	provider := sdktrace.NewTracerProvider(sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.NeverSample())))
	ctx, _ := provider.Tracer("").Start(b.Context(), "request")
	for _, w := range []workload{
		{"Send", 50, 1, func(ctx context.Context, s sender) error {
			_, err := s.Send(ctx, record)
			return err
		}},
		{"SendFunc", 20_000, 1, func(ctx context.Context, s sender) error { return s.SendFunc(ctx, record, nil) }},
		{"SendFunc1KiB", 5_000, 1, func(ctx context.Context, s sender) error { return s.SendFunc(ctx, large, nil) }},
		{"SendBatch", 40, len(batch), func(ctx context.Context, s sender) error {
			_, err := s.SendBatch(ctx, batch)
			return err
		}},
	} {
		for _, everyPublish := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/EveryPublish=%v", w.name, everyPublish), func(b *testing.B) {
				c, stop := connect(ctx)
				defer stop()
				plain, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
				check(b, err)
				defer plain.Close(ctx)
				traced := mortarotel.New(mortarotel.Options{
					TracerProvider: provider, Propagator: propagation.TraceContext{}, EveryPublish: everyPublish,
				}).Producer(plain)

				var base, extra []float64
				for b.Loop() {
					var cpu [2]float64
					for i := range cpu {
						which := (i + len(base)) % 2 // each goes first in turn
						cpu[which] = w.cpuPerMessage(ctx, b, []sender{plain, traced}[which])
					}
					base, extra = append(base, cpu[0]), append(extra, 100*(cpu[1]/cpu[0]-1))
				}
				slices.Sort(base)
				slices.Sort(extra)
				b.ReportMetric(base[len(base)/2], "plain-cpu-ns/msg")
				for quartile := 1; quartile <= 3; quartile++ {
					b.ReportMetric(extra[len(extra)*quartile/4], fmt.Sprintf("extra-%%-p%d", 25*quartile))
				}
			})
		}
	}
}
