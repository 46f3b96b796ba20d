package messages

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

func TestPublishAtRate_CountsFromTheDueTime(t *testing.T) {
	for _, c := range []struct {
		name string
		// broker takes the nth message. While it blocks, nothing else is sent.
		broker           func(n uint64, interrupt func()) error
		messages, failed uint64
		rate, p99        float64
		err              string
	}{
		{"healthy", func(uint64, func()) error { return nil }, 8000, 0, 2000, 0, "<nil>"},
		{"stalls for 300 ms every 2 s", func(n uint64, _ func()) error {
			if n%4000 == 1000 {
				time.Sleep(300 * time.Millisecond)
			}
			return nil
		}, 8000, 0, 2000, 280, "<nil>"},
		{"half as fast", func(uint64, func()) error {
			time.Sleep(time.Millisecond)
			return nil
		}, 8000, 0, 1000, 3960, "<nil>"},
		{"far too slow", func(uint64, func()) error {
			time.Sleep(3 * time.Second)
			return nil
		}, 5, 7995, 0, 15000, "lower --rate"},
		{"refuses some", func(n uint64, _ func()) error {
			if n%4 == 0 {
				return errors.New("disk full")
			}
			return nil
		}, 6000, 2000, 1500, 0, "2000 of 8000 messages failed: disk full"},
		{"interrupted", func(n uint64, interrupt func()) error {
			if n == 1999 {
				interrupt()
			}
			return nil
		}, 2000, 0, 2000, 0, "canceled"},
		{"interrupted with a message in flight, after a refusal", func(n uint64, interrupt func()) error {
			switch n {
			case 5:
				return errors.New("disk full")
			case 1999:
				interrupt()
				return context.Canceled
			}
			return nil
		}, 1998, 1, 2000, 0, "canceled"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			start := time.Now()
			send := func(_ context.Context, m client.Record, done func(client.Result, error)) error {
				if early := time.Duration(m.Tag)*500*time.Microsecond - time.Since(start); early > 0 {
					t.Fatalf("%s: message %d was sent %v early", c.name, m.Tag, early)
				}
				done(client.Result{Tag: m.Tag}, c.broker(m.Tag, interrupt))
				return nil
			}
			r := newRateRun(&benchOptions{rate: 2000, duration: 4 * time.Second}, "publish")
			r.start = start
			row, err := r.finish(ctx, func(ctx context.Context) error { return r.send(ctx, send, time.Sleep) })
			rate, _ := row.PerS.Float64()
			p99, _ := row.P99.Float64()
			if row.Messages != c.messages || row.Failed != c.failed || math.Abs(rate-c.rate) > c.rate/100 ||
				math.Abs(p99-c.p99) > c.p99/100 || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s: got %+v and %v", c.name, row, err)
			}
		})
	}
}
