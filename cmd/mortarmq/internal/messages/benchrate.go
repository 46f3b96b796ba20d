package messages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

const (
	maxBenchRate     = 10_000_000
	maxBenchDuration = 24 * time.Hour
	// benchGrace is how long after its duration a run may still send and wait. What is unacknowledged then has failed.
	benchGrace = 10 * time.Second
)

// rateRow is the line of bench --rate. It starts like a benchRow.
type rateRow struct {
	Phase    string      `json:"phase"`
	Messages uint64      `json:"messages"`
	Seconds  json.Number `json:"seconds"`
	PerS     json.Number `json:"messages_per_s"`
	MBPerS   json.Number `json:"mb_per_s"`
	Failed   uint64      `json:"failed"`
	P50      json.Number `json:"p50_ms"`
	P99      json.Number `json:"p99_ms"`
	P999     json.Number `json:"p999_ms"`
	Max      json.Number `json:"max_ms"`
}

// sendFunc is client.Producer.SendFunc.
type sendFunc func(context.Context, client.Record, func(client.Result, error)) error

// rateRun publishes on a fixed schedule. Latency starts when a message is due, so that a stall also counts for the
// messages that it keeps from being sent.
type rateRun struct {
	o     *benchOptions
	count uint64
	start time.Time
	// done is closed when every message has an outcome.
	done chan struct{}

	mu       sync.Mutex
	latency  *hdrhistogram.Histogram // of acknowledged messages, in microseconds
	outcomes uint64
	failure  error // the first
}

// benchAtRate returns no row if the run could not start.
func benchAtRate(ctx context.Context, c *client.Client, o *benchOptions) ([]rateRow, error) {
	p, err := c.NewProducer(ctx, o.topic, client.ProducerOptions{BatchWindow: pubWindow, DeliveryTimeout: benchGrace})
	if err != nil {
		return nil, err
	}
	sleep, release := preciseSleep()
	defer release()
	row, err := publishAtRate(ctx, o, p.SendFunc, sleep)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	return []rateRow{row}, cmp.Or(err, p.Close(closing))
}

func publishAtRate(ctx context.Context, o *benchOptions, send sendFunc, sleep func(time.Duration)) (rateRow, error) {
	r := &rateRun{o: o, count: uint64(max(1, math.Round(o.rate*o.duration.Seconds()))), done: make(chan struct{}),
		latency: hdrhistogram.New(1, (2 * maxBenchDuration).Microseconds(), 3), start: time.Now()}
	running, cancel := context.WithTimeout(ctx, o.duration+benchGrace)
	defer cancel()
	err := r.run(running, send, sleep)

	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil { // an interrupted run reports what it has
		return r.row(r.outcomes, time.Since(r.start)), ctx.Err()
	}
	row := r.row(r.count, max(time.Since(r.start), o.duration))
	switch err = cmp.Or(r.failure, err); {
	case row.Failed == 0:
		return row, nil
	case errors.Is(err, context.DeadlineExceeded):
		return row, exit.Unreachablef("%d of %d messages were not acknowledged within %v after the run: "+
			"lower --rate, or check the broker", row.Failed, r.count, benchGrace)
	default:
		return row, fmt.Errorf("%d of %d messages failed: %w", row.Failed, r.count, err)
	}
}

// run never sends early, unlike a pacer.
func (r *rateRun) run(ctx context.Context, send sendFunc, sleep func(time.Duration)) error {
	const longestSleep = 50 * time.Millisecond // between checks of ctx
	value, record := make([]byte, r.o.size), r.record
	for n := range r.count {
		for wait := r.until(n); wait > 0 && ctx.Err() == nil; wait = r.until(n) {
			sleep(min(wait, longestSleep))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := send(ctx, client.Record{Value: value, Tag: n}, record); err != nil {
			return err
		}
	}
	select {
	case <-r.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// until returns the time until the nth message is due.
func (r *rateRun) until(n uint64) time.Duration {
	return time.Duration(float64(n)*float64(time.Second)/r.o.rate) - time.Since(r.start)
}

func (r *rateRun) record(res client.Result, err error) {
	took := -r.until(res.Tag)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		err = r.latency.RecordValue(took.Microseconds())
	}
	r.failure = cmp.Or(r.failure, err)
	if r.outcomes++; r.outcomes == r.count {
		close(r.done)
	}
}

func (r *rateRun) row(expected uint64, took time.Duration) rateRow {
	ms := func(percentile float64) json.Number {
		return decimal(float64(r.latency.ValueAtQuantile(percentile))/1000, 3)
	}
	b := newBenchRow("publish", uint64(r.latency.TotalCount()), r.o.size, max(took, 1))
	return rateRow{b.Phase, b.Messages, b.Seconds, b.PerS, b.MBPerS, expected - b.Messages,
		ms(50), ms(99), ms(99.9), ms(100)}
}
