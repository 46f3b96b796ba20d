package groups

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Every member has partitions in several journals and little credit, so the delivery loops pass it back and forth while members come and
// go, messages fail, dead letters cross journals and statistics are read.
func TestLoops_EveryMessageEndsOnceAcrossShards(t *testing.T) {
	t.Parallel()
	const wide, waves, perWave, rejectEvery, retryEvery = "wide", 6, 600, 100, 7
	s := newStage(t, 4, "")
	_, err := s.c.Declare(site.Context(t), wide, client.DeclareOptions{Partitions: 16})
	s.must(err)
	p, err := s.c.NewProducer(site.Context(t), wide, client.ProducerOptions{})
	s.must(err)
	var mu sync.Mutex
	ended := map[int]int{}
	handle := func(_ context.Context, m *client.Message) error {
		n := len(m.Value)
		if n%retryEvery == 0 && m.Attempt == 1 {
			return errFailed
		}
		mu.Lock()
		defer mu.Unlock()
		if ended[n]++; n%rejectEvery == 0 {
			return client.ErrReject
		}
		return nil
	}
	var members []*client.Consumer
	for wave := range waves {
		for n := wave * perWave; n < (wave+1)*perWave; n++ {
			p.SendAsync(site.Context(t), client.Record{Key: fmt.Append(nil, n), Value: make([]byte, n)})
		}
		k, err := s.dial(client.WithLogger(slog.New(slog.DiscardHandler))).NewConsumer(site.Context(t), wide,
			group, client.ConsumerOptions{
				Pull: wave%2 == 1, CreditCount: 4 << wave, CreditBytes: 16 << 10, Concurrency: 2, GroupSettings: []byte(`{"retry":[10]}`),
			})
		s.must(err)
		go k.Run(t.Context(), handle)
		if members = append(members, k); wave >= 3 {
			s.must(members[wave-3].Close(site.Context(t)))
		}
		s.must(p.Flush(site.Context(t)))
	}
	await.True(s.t, "every message has ended", func() bool {
		dead, _ := s.d.Stored(protocol.DLQPrefix + group)
		mu.Lock()
		defer mu.Unlock()
		return len(ended) == waves*perWave && dead == waves*perWave/rejectEvery
	})
	mu.Lock()
	defer mu.Unlock()
	for n, times := range ended {
		if times != 1 {
			t.Errorf("message %d ended %d times", n, times)
		}
	}
}
