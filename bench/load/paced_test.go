package load

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSummarize_TellsOverloadFromAStall(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name           string
		service, stall time.Duration
		overloaded     bool
	}{
		{"keeps up", ms / 2, 0, false},
		{"stalls near the end", ms / 2, 300 * ms, false},
		{"a tenth too slow", ms + ms/10, 0, true},
	} {
		var latencies []time.Duration
		var free time.Duration
		for due := time.Duration(0); due < time.Second; due += ms {
			if free = max(free, due) + c.service; due == 900*ms {
				free += c.stall
			}
			latencies = append(latencies, free-due)
		}
		res := Summarize(latencies, time.Second)
		if res.Overloaded != c.overloaded || res.Elapsed.Round(ms) != 1000*max(ms, c.service) {
			t.Errorf("%s: overloaded %v after %v", c.name, res.Overloaded, res.Elapsed)
		}
	}
}

// serialBroker blocks its producer for a fixed time per message.
type serialBroker struct {
	adapter
	takes time.Duration
}

func (b serialBroker) producer(context.Context, Job, int, *outcomes) (producer, error) { return b, nil }
func (serialBroker) flush(context.Context) error                                       { return nil }
func (serialBroker) close()                                                            {}

func (b serialBroker) send(ctx context.Context, chunk []message, responded func()) error {
	defer responded()
	return b.sendOne(ctx, chunk[0])
}

func (b serialBroker) sendOne(ctx context.Context, _ message) error {
	select {
	case <-time.After(b.takes):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func TestPaced_CountsTheWaitForABlockedProducer(t *testing.T) {
	job := Job{Kind: Paced, Size: 8, Rate: 10_000, Duration: 5 * time.Millisecond, Producers: 3}
	res, err := Library{serialBroker{takes: time.Millisecond}}.Run(t.Context(), job, new(atomic.Uint64))
	if err != nil {
		t.Fatal(err)
	}
	if last := time.Duration(res.Latency.Max()); res.Messages != 50 || !res.Overloaded || last < 45*time.Millisecond {
		t.Errorf("%d messages, overloaded %v, the last after %v", res.Messages, res.Overloaded, last)
	}
}

func TestRun_EndsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := Job{Kind: Single, Size: 8, Duration: 10 * patience}
		for takes, want := range map[time.Duration]error{patience / 2: nil, 2 * patience: errStuck} {
			_, err := Library{serialBroker{takes: takes}}.Run(t.Context(), job, new(atomic.Uint64))
			if !errors.Is(err, want) {
				t.Errorf("a response every %v: %v", takes, err)
			}
		}
	})
}

// repeatingBroker acknowledges every message and delivers it twice, except for the one that it loses.
type repeatingBroker struct {
	serialBroker
	values     chan []byte
	sent, lost int
	// flushed is called at each flush.
	flushed func()
}

func (b *repeatingBroker) producer(context.Context, Job, int, *outcomes) (producer, error) {
	return b, nil
}

func (b *repeatingBroker) send(_ context.Context, chunk []message, responded func()) error {
	b.sent++
	if b.sent != b.lost {
		b.values <- chunk[0].value
		b.values <- chunk[0].value // once this is received, the first has been counted
	}
	responded()
	return nil
}

func (b *repeatingBroker) flush(context.Context) error {
	b.flushed()
	return nil
}

func (b *repeatingBroker) consume(ctx context.Context, _ Job, s sink) error {
	for {
		select {
		case value := <-b.values:
			s.value(value)
		case <-ctx.Done():
			return nil
		}
	}
}

func TestPaced_RedeliveriesDoNotHideALostMessage(t *testing.T) {
	job := Job{Kind: Deliver, Size: 8, Rate: 10_000, Duration: 5 * time.Millisecond, Failover: true}
	b := &repeatingBroker{values: make(chan []byte), flushed: func() {}}
	res, err := Library{b}.Run(t.Context(), job, new(atomic.Uint64))
	if err != nil || res.Messages != 50 {
		t.Fatalf("without a loss: %d messages and %v", res.Messages, err)
	}

	ctx, stopWaiting := context.WithCancel(t.Context())
	defer stopWaiting()
	b.lost = b.sent + 20
	b.flushed = func() {
		if b.sent > b.lost {
			stopWaiting()
		}
	}
	_, err = Library{b}.Run(ctx, job, new(atomic.Uint64))
	if err == nil || !strings.HasPrefix(err.Error(), "1 of the acknowledged messages did not arrive") {
		t.Errorf("with a loss: %v", err)
	}
}
