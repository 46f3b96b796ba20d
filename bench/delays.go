package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	delaysName   = "delays"
	delaysTopic  = "delayed"
	delaysGroups = 10
	delaysSize   = 100
	// The variants have ten times Config.CatchupMessages, and as many.
	manyDelays, fewDelays = "many", "a tenth"

	extraMemoryKey   = "extra_rss_mb"
	trafficRatioKey  = "other_traffic_ratio"
	cleanRestartKey  = "clean_restart_s"
	killedRestartKey = "killed_restart_s"
)

func (l *caseList) delayCases() {
	add := func(variant string, count int) {
		l.list = append(l.list, benchCase{workload: delaysName, variant: variant, system: mortardName, durable: true, size: delaysSize, alone: delays(count)})
	}
	add(fewDelays, l.cfg.CatchupMessages)
	add(manyDelays, 10*l.cfg.CatchupMessages)
}

// delays measures traffic on another topic, and the broker's memory, before and after the groups of one partition have passed count
// delayed messages. Then it measures a start after a kill and one after a clean shutdown.
func delays(count int) func(context.Context, *runner, *Sample) error {
	return func(ctx context.Context, r *runner, s *Sample) error {
		err := r.withBroker(ctx, s, func(m *mortardServer) error {
			before := *s
			rssBefore, err := otherTraffic(ctx, r, &before, m, "before")
			if err != nil {
				return err
			}
			t, err := openGoTopic(ctx, m.addr, delaysTopic, 1)
			if err != nil {
				return err
			}
			defer t.close()
			if err := fillWithDelays(ctx, m, t, count); err != nil {
				return err
			}
			rssAfter, err := otherTraffic(ctx, r, s, m, "after")
			s.Values = map[string]float64{extraMemoryKey: float64(rssAfter-rssBefore) / 1e6, trafficRatioKey: s.MsgsPerSec / before.MsgsPerSec}
			m.nodes[0].Kill()
			return err
		})
		for _, key := range []string{killedRestartKey, cleanRestartKey} {
			if err != nil {
				break
			}
			again := *s
			err = r.withBroker(ctx, &again, func(m *mortardServer) error { return awaitDelayed(ctx, m, count) })
			s.Values[key] = again.StartSeconds
		}
		return err
	}
}

// otherTraffic publishes to a new topic at full speed while a group consumes it. It returns the broker's peak memory meanwhile.
func otherTraffic(ctx context.Context, r *runner, s *Sample, m *mortardServer, topic string) (rss int64, err error) {
	t, err := openGoTopic(ctx, m.addr, topic, fewPartitions)
	if err != nil {
		return 0, err
	}
	defer t.close()
	if err := deliverOn(ctx, r, s, m, t, 1); err != nil {
		return 0, err
	}
	u, err := m.usage()
	return u.PeakRSS, err
}

// fillWithDelays publishes messages with random delays of 1 hour to 7 days, each in a record of its own, and returns when all groups have
// passed them. The groups' consumers stay connected until t is closed.
func fillWithDelays(ctx context.Context, m *mortardServer, t *goTopic, count int) error {
	for i := range delaysGroups {
		if _, err := t.c.NewConsumer(ctx, t.name, fmt.Sprint(groupName, i), client.ConsumerOptions{}); err != nil {
			return err
		}
	}
	p, err := t.c.NewProducer(ctx, t.name, client.ProducerOptions{})
	if err != nil {
		return err
	}
	var failure atomic.Pointer[error]
	done := func(_ client.Result, err error) {
		if err != nil {
			failed := err
			failure.Store(&failed)
		}
	}
	value, rng := make([]byte, delaysSize), rand.New(rand.NewPCG(1, 1))
	for range count {
		if err := p.SendFunc(ctx, client.Record{Value: value, Delay: time.Hour + time.Duration(rng.Int64N(int64(167*time.Hour)))}, done); err != nil {
			return err
		}
	}
	if err := p.Close(ctx); err != nil {
		return err
	}
	if failed := failure.Load(); failed != nil {
		return *failed
	}
	return awaitDelayed(ctx, m, count)
}

// awaitDelayed waits until every group counts all messages as delayed.
func awaitDelayed(ctx context.Context, m *mortardServer, count int) error {
	for seen, since := 0.0, now(); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		var text bytes.Buffer
		if err := m.nodes[0].Fetch("/metrics", &text); err != nil {
			return err
		}
		switch n := sumMetrics(text.Bytes())["mortarmq_group_delayed"]; {
		case n == float64(count*delaysGroups):
			return nil
		case n != seen:
			seen, since = n, now()
		case now()-since > int64(peerSilence):
			return errors.New("the groups have stopped at " + plural(int(n), "delayed message"))
		}
	}
	return ctx.Err()
}

func delayGoals() []goal {
	of := func(m *medians, variant, key string) float64 {
		return m.of(delaysName, variant, mortardName, delaysSize, value(key))
	}
	restart := func(key string) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) { return of(m, manyDelays, key) / of(m, fewDelays, key), !m.bad }
	}
	return []goal{
		{what: "delays: more memory, MB", bound: 128, most: true, count: true, value: func(m *medians) (float64, bool) {
			g := find(m.list, delaysName, manyDelays, mortardName, delaysSize)
			if g == nil {
				return 0, false
			}
			return g.spread(value(extraMemoryKey)).median, true
		}},
		{what: "delays: other traffic / without", bound: 0.9, value: func(m *medians) (float64, bool) { return of(m, manyDelays, trafficRatioKey), !m.bad }},
		{what: "delays: clean restart / with a tenth", bound: 1.2, most: true, value: restart(cleanRestartKey)},
		{what: "delays: restart after a kill / with a tenth", bound: 1.2, most: true, value: restart(killedRestartKey)},
	}
}
