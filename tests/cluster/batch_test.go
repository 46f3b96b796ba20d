package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestKilledLeader_BatchesInFlightAreStoredOnceAndInOrder(t *testing.T) {
	t.Parallel()
	const count = 12_000
	r := start(t, shortLease(site.Config{"shards": 2, "event_loops": 2}))
	c := r.client()
	value := func(i int) string { return fmt.Sprintf("%0200d", i) }
	var producers []*client.Producer
	for i, compression := range []client.Compression{client.CompressionNone, client.CompressionSnappy, client.CompressionZstd} {
		r.declare(c, fmt.Sprint("t", i))
		r.do("producer", func(ctx context.Context) error {
			p, err := c.NewProducer(ctx, fmt.Sprint("t", i), client.ProducerOptions{Compression: compression, BatchWindow: 4096})
			producers = append(producers, p)
			return err
		})
	}
	futures := make([][]*client.Future, len(producers))
	for half := range 2 { // the second failover needs the first victim to have caught up
		victim := r.Leader()
		for i := half * count / 2; i < (half+1)*count/2; i++ {
			for topic, p := range producers {
				record := client.Record{Value: []byte(value(i)), Properties: client.Properties{ID: strconv.Itoa(i)}}
				futures[topic] = append(futures[topic], p.SendAsync(t.Context(), record))
			}
			if i%(count/2) == 5000 { // past the window: some batches are acknowledged, others in flight
				r.Kill(victim)
			}
		}
		r.do("acknowledgements", func(ctx context.Context) error {
			for i, f := range slices.Concat(futures...) {
				if result, err := f.Wait(ctx); err != nil || result.Sequence != uint64(i%len(futures[0])+1) {
					return errors.Join(err, fmt.Errorf("publish %d got sequence %d", i, result.Sequence))
				}
			}
			return nil
		})
		r.Launch(victim)
		r.AwaitHealthy()
	}
	for topic := range producers {
		r.do("read", func(ctx context.Context) error {
			found, err := ReadAll(ctx, c, fmt.Sprint("t", topic), count)
			for i := 0; i < count && err == nil; i++ {
				if got := found[place{0, uint64(i + 1)}]; got != value(i) || len(found) != count {
					err = fmt.Errorf("topic %d has %d messages, and message %d is %q", topic, len(found), i, got)
				}
			}
			return err
		})
	}
}
