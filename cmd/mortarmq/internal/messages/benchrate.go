package messages

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/benchtarget"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	maxBenchRate     = 10_000_000
	maxBenchDuration = 24 * time.Hour
	// benchGrace is how long after its duration a run may still send and wait. What is unacknowledged then has failed.
	benchGrace = 10 * time.Second
	// benchNumberBytes at the start of a value hold the message's number, from which a consumer knows when it was due.
	benchNumberBytes = 8
)

// rateRow is a line of bench --rate. It starts like a benchRow.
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

	Latency benchreport.Latency `json:"-" column:"-"`
}

// sendFunc is client.Producer.SendFunc.
type sendFunc func(context.Context, client.Record, func(client.Result, error)) error

// rateRun times one phase of messages that are due on a fixed schedule. Latency starts when a message is due, so that
// a stall also counts for the messages that it keeps from being sent.
type rateRun struct {
	o     *benchOptions
	phase string
	count uint64
	start time.Time
	// done is closed when every message has an outcome.
	done chan struct{}

	mu       sync.Mutex
	latency  *hdrhistogram.Histogram // of the messages that did not fail, in microseconds
	outcomes uint64
	// abandoned counts the outcomes of messages that were in flight at an interrupt. They have not failed.
	abandoned uint64
	failure   error // the first
}

func newRateRun(o *benchOptions, phase string) *rateRun {
	return &rateRun{o: o, phase: phase, count: uint64(max(1, math.Round(o.rate*o.duration.Seconds()))),
		done: make(chan struct{}), latency: hdrhistogram.New(1, (2 * maxBenchDuration).Microseconds(), 3)}
}

// benchAtRate returns no row if the run could not start.
func benchAtRate(ctx context.Context, t benchtarget.Target, o *benchOptions) (rows []rateRow, err error) {
	p, err := t.NewProducer(ctx, benchGrace)
	if err != nil {
		return nil, err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		err = cmp.Or(err, p.Close(closing))
	}()
	published := newRateRun(o, "publish")
	var receiver *benchReceiver
	if o.consume {
		if receiver, err = startBenchReceiver(ctx, t, p, o); err != nil {
			return nil, err
		}
		defer receiver.stop()
	}
	sleep, release := preciseSleep()
	defer release()
	published.start = time.Now()
	if receiver != nil {
		receiver.begin(published.start)
	}
	row, err := published.finish(ctx, func(ctx context.Context) error { return published.send(ctx, p.SendFunc, sleep) })
	if receiver == nil {
		return []rateRow{row}, err
	}
	if err != nil {
		return []rateRow{row, receiver.run.rowSoFar()}, err
	}
	delivered, err := receiver.run.finish(ctx, receiver.wait)
	return []rateRow{row, delivered}, err
}

// finish calls wait, which returns when every message has an outcome, and reports the outcomes.
func (r *rateRun) finish(ctx context.Context, wait func(context.Context) error) (rateRow, error) {
	running, cancel := context.WithDeadline(ctx, r.start.Add(r.o.duration+benchGrace))
	defer cancel()
	err := wait(running)
	if ctx.Err() != nil {
		return r.rowSoFar(), ctx.Err()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	row := r.row(r.count, max(time.Since(r.start), r.o.duration))
	switch err = cmp.Or(r.failure, err); {
	case row.Failed == 0:
		return row, nil
	case errors.Is(err, context.DeadlineExceeded):
		outcome := map[string]string{"publish": "acknowledged", "deliver": "delivered"}[r.phase]
		return row, exit.Unreachablef("%d of %d messages were not %s within %v after the run: "+
			"lower --rate, or check the broker", row.Failed, r.count, outcome, benchGrace)
	default:
		return row, fmt.Errorf("%d of %d messages failed: %w", row.Failed, r.count, err)
	}
}

// rowSoFar reports on a run that has ended early. It leaves out the messages that were still on their way.
func (r *rateRun) rowSoFar() rateRow {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.row(r.outcomes-r.abandoned, time.Since(r.start))
}

// send publishes each message when it is due, and never early, unlike a pacer.
func (r *rateRun) send(ctx context.Context, send sendFunc, sleep func(time.Duration)) error {
	const longestSleep = 50 * time.Millisecond // between checks of ctx
	value, record := make([]byte, r.o.size), r.record
	for n := range r.count {
		for wait := r.until(n); wait > 0 && ctx.Err() == nil; wait = r.until(n) {
			sleep(min(wait, longestSleep))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if r.o.consume {
			value = binary.BigEndian.AppendUint64(make([]byte, 0, r.o.size), n)[:r.o.size]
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
	r.mu.Lock()
	defer r.mu.Unlock()
	took := -r.until(res.Tag)
	if err == nil {
		err = r.latency.RecordValue(took.Microseconds())
	}
	if errors.Is(err, context.Canceled) {
		r.abandoned++
	}
	r.failure = cmp.Or(r.failure, err)
	r.outcomes++
	if r.outcomes == r.count {
		close(r.done)
	}
}

func (r *rateRun) row(expected uint64, took time.Duration) rateRow {
	ms := func(percentile float64) json.Number {
		return decimal(float64(r.latency.ValueAtQuantile(percentile))/1000, 3)
	}
	b := newBenchRow(r.phase, uint64(r.latency.TotalCount()), r.o.size, max(took, 1))
	return rateRow{b.Phase, b.Messages, b.Seconds, b.PerS, b.MBPerS, expected - b.Messages,
		ms(50), ms(99), ms(99.9), ms(100), benchreport.Summarize(r.latency, time.Microsecond)}
}
