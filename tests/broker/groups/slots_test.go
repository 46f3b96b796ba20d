package groups

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Whatever happens to the first worker while its one job runs, a second one gets all the others.
func TestShared_AWorkerHoldsNoJobThatItCannotStart(t *testing.T) {
	t.Parallel()
	type scene struct {
		*stage
		k       *client.Consumer
		job     *client.Message
		stopRun context.CancelFunc
	}
	for name, tt := range map[string]struct {
		concurrency int
		happen      func(scene)
		again       int // 1 if the running job is redelivered
	}{
		"limit":        {4, func(s scene) { s.k.Limit(0) }, 0},
		"end of Run":   {4, func(s scene) { s.stopRun() }, 0},
		"close":        {4, func(s scene) { go s.k.Close(s.t.Context()) }, 0},
		"early ack":    {1, func(s scene) { s.must(s.job.AckSync(site.Context(s.t))) }, 0},
		"broker crash": {1, func(s scene) { s.restart(); await.True(s.t, "it has rejoined", s.hasMember) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := scene{stage: newStage(t, 1, `{"shared":true,"max_attempts":1}`)}
			var err error
			s.k, err = s.dial().NewConsumer(site.Context(t), topic, group,
				client.ConsumerOptions{Concurrency: tt.concurrency})
			s.must(err)
			running, stop := context.WithCancel(t.Context())
			defer stop()
			var job atomic.Pointer[client.Message]
			go s.k.Run(running, func(_ context.Context, m *client.Message) error {
				if !job.CompareAndSwap(nil, m) {
					return m.Release() // it was on its way
				}
				<-t.Context().Done()
				return nil
			})
			s.publish(0)
			await.True(s.t, "the job runs", func() bool { return job.Load() != nil })
			s.job, s.stopRun = job.Load(), stop
			tt.happen(s)
			s.publishTagged(8)
			time.Sleep(200 * time.Millisecond) // time for the first worker to take some
			var handled tally
			s.consume(s.dial(), client.ConsumerOptions{}, handled.handle)
			await.True(s.t, "the second worker has done the others", func() bool {
				_, n := handled.counts()
				return n == 8+tt.again
			})
			if g := s.state(); g.Dropped != 0 {
				t.Errorf("%d dead letters", g.Dropped)
			}
		})
	}
}

func (s *stage) hasMember() bool {
	g, err := s.d.GroupState(topic, group)
	return err == nil && len(g.Members) == 1 && g.Members[0].Connected
}

func TestShared_AConsumerThatIsNotRunningHoldsNothing(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, `{"shared":true}`)
	s.publishTagged(4)
	_, err := s.c.NewConsumer(site.Context(t), topic, group, client.ConsumerOptions{Concurrency: 4})
	s.must(err)
	var handled tally
	s.consume(s.dial(), client.ConsumerOptions{}, handled.handle)
	await.True(s.t, "the other member has done all jobs", func() bool { _, n := handled.counts(); return n == 4 })
}

// A checker needs longer than all checks together allow, and most transactions wait for it as well.
func TestTx_ASlowCheckerUsesUpNoChecks(t *testing.T) {
	t.Parallel()
	const n = 20
	s := newStage(t, 2, `{}`)
	opts := client.TxProducerOptions{CheckAfter: 100 * time.Millisecond, CheckInterval: 100 * time.Millisecond, MaxChecks: 2}
	p, err := s.c.NewTxProducer(site.Context(t), topic, "checkout", opts)
	s.must(err)
	for i := range n + 1 {
		_, err := p.Prepare(site.Context(t), client.Record{Value: []byte{byte(i)}})
		s.must(err)
	}
	opts.Check = func(_ context.Context, c client.TxCheck) (client.TxDecision, error) {
		if c.Value[0] == n {
			return client.TxUndecided, nil
		}
		time.Sleep(500 * time.Millisecond)
		return client.TxCommit, nil
	}
	_, err = s.c.NewTxProducer(site.Context(t), topic, "checkout", opts)
	s.must(err)
	await.True(s.t, "none is pending", func() bool {
		for _, err := range s.c.PendingTxs(site.Context(t), client.TxFilter{}) {
			s.must(err)
			return false
		}
		return true
	})
	if g := s.state(); g.Published != n {
		t.Errorf("%d of %d were published", g.Published, n)
	}
}
