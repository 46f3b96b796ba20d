package bench

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
)

// txSize is the value size of the transactions workload.
const txSize = kib

// transactionCases compares transactions with unbatched plain publishes, both with pipelineWindow outstanding on one connection.
func (l *caseList) transactionCases(w string) {
	ours := l.cfg.targets(1)[:1]
	l.each(ours, w, "plain", txSize, publish(shape{1, pipelineWindow, 1}))
	l.each(ours, w, "prepare and commit", txSize, transact)
}

func transactionGoals() []goal {
	return []goal{{what: "transactions / unbatched publishes", bound: 0.25, value: func(m *medians) (float64, bool) {
		rate := func(variant string) float64 { return m.of("transactions", variant, mortardName, txSize, msgsPerSec) }
		return rate("prepare and commit") / rate("plain"), !m.bad
	}}}
}

// transact has pipelineWindow goroutines prepare and commit through one producer of the Go client. It counts commits, and a latency spans both
// requests.
func transact(ctx context.Context, r *runner, s *Sample, srv server) error {
	t, err := openGoTopic(ctx, srv.(*mortardServer).addr, topicName, 1)
	if err != nil {
		return err
	}
	defer t.close()
	p, err := t.c.NewTxProducer(ctx, topicName, groupName, client.TxProducerOptions{})
	if err != nil {
		return err
	}
	var (
		committed atomic.Uint64
		mu        sync.Mutex
		latency   = newHist()
		message   = client.Record{Value: randomBytes(uint64(s.Round), s.Size)}
	)
	one := func(ctx context.Context) error {
		began := now()
		h, err := p.Prepare(ctx, message)
		if err == nil {
			_, err = p.Commit(ctx, h)
		}
		if err == nil && committed.Add(1)%timedEvery == 1 {
			mu.Lock()
			defer mu.Unlock()
			record(latency, now()-began)
		}
		return err
	}
	until := func(end int64) error {
		team, ctx := newTeam(ctx)
		defer team.cancel()
		for range pipelineWindow {
			team.start(func() error {
				ctx, cancel := context.WithCancel(ctx) // the workers of a service do not share a context either
				defer cancel()
				err := one(ctx)
				for err == nil && now() < end {
					err = one(ctx)
				}
				return err
			})
		}
		return team.wait()
	}
	if err := until(now() + int64(r.cfg.Warmup)); err != nil {
		return err
	}
	latency.Reset()
	if err := r.measure(srv, s, committed.Load, func() error { return until(now() + int64(r.cfg.loadTime())) }); err != nil {
		return err
	}
	s.Latency = quantiles(latency)
	return nil
}

// timedEvery transactions share one latency sample.
const timedEvery = 64
