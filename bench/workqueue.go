package bench

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

// The work-queue workload: queueWorkers consumers, each on its own connection, drain the backlog of one partition.
const (
	workQueueName = "work-queue"
	queueWorkers  = 50
	queueSize     = 100
	slowJobs      = 500
	slowJobTime   = 200 * time.Millisecond
	// queuePrefetch is the window of the RabbitMQ driver's consumers.
	queuePrefetch = 2000

	slowVariant, flatOutVariant, defaultCreditVariant = "0.2 s jobs", "flat out", "flat out, default credit"

	// With keys, each job has one of queueKeys at random. These suffixes follow a variant's name.
	queueKeys                  = 1000
	keysSuffix, keyOrderSuffix = ", 1,000 keys", ", order per key"
)

// queueOrder says what keys mean to a work queue.
type queueOrder uint8

const (
	withoutKeys queueOrder = iota
	keysUnordered
	keysOrdered
)

func (l *caseList) workQueueCases() {
	all := l.cfg.targets(1)
	ours, flatOut := all[:1], uint64(l.cfg.CatchupMessages)
	l.each(ours, workQueueName, slowVariant, queueSize, drainShared(slowJobs, slowJobTime, 0, withoutKeys))
	l.each(ours, workQueueName, defaultCreditVariant, queueSize, drainShared(max(flatOut/10, 1), 0, 0, withoutKeys))
	l.each(ours, workQueueName, flatOutVariant, queueSize, drainShared(flatOut, 0, queuePrefetch, withoutKeys))
	for order, suffix := range []string{keysUnordered: keysSuffix, keysOrdered: keyOrderSuffix} {
		if order := queueOrder(order); order != withoutKeys {
			few := drainShared(max(flatOut/10, 1), 0, 0, order)
			l.each(ours, workQueueName, defaultCreditVariant+suffix, queueSize, few)
			l.each(ours, workQueueName, flatOutVariant+suffix, queueSize, drainShared(flatOut, 0, queuePrefetch, order))
		}
	}
	l.each(slices.DeleteFunc(slices.Clone(all), func(t *target) bool { return t.name != "rabbitmq" }), workQueueName, flatOutVariant, queueSize, drainPeerQueue)
}

// drainShared measures from the moment that a shared group is resumed until the broker has confirmed every acknowledgement.
func drainShared(jobs uint64, jobTime time.Duration, credit int, order queueOrder) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		t, err := openGoTopic(ctx, srv.(*mortardServer).addr, topicName, 1)
		if err != nil {
			return err
		}
		defer t.close()
		group := client.GroupOptions{Shared: true, Ordered: order == keysOrdered, Settings: []byte(`{"paused":true}`)}
		if _, err := t.c.DeclareGroup(ctx, t.name, groupName, group); err != nil {
			return err
		}
		var key func([]byte, uint64) []byte
		if rng := rand.New(rand.NewPCG(uint64(s.Round), 0)); order != withoutKeys {
			key = func(dst []byte, _ uint64) []byte { return strconv.AppendUint(dst, rng.Uint64N(queueKeys), 10) }
		}
		g, err := t.sender(ctx, s, key)
		if err != nil {
			return err
		}
		if err := g.Run(jobs, nil); err != nil {
			return err
		}
		workers, ctx := newTeam(ctx)
		defer workers.cancel()
		var done atomic.Uint64
		running, stop := load.Watch(ctx, &done)
		defer stop()
		work := func(context.Context, *client.Message) error { //nolint:unparam // a client.Handler
			time.Sleep(jobTime)
			if done.Add(1) == jobs {
				stop()
			}
			return nil
		}
		for range queueWorkers {
			k, err := t.c.NewConsumer(ctx, t.name, groupName, client.ConsumerOptions{SharedCreditCount: credit})
			if err != nil {
				return err
			}
			workers.start(func() error { return errors.Join(k.Run(running, work), k.Close(ctx)) })
		}
		return r.measure(srv, s, done.Load, func() error {
			if err := t.c.ResumeGroup(ctx, t.name, groupName); err != nil {
				return err
			}
			if <-running.Done(); done.Load() < jobs {
				return errors.Join(context.Cause(running), workers.wait())
			}
			return workers.wait()
		})
	}
}

func drainPeerQueue(ctx context.Context, r *runner, s *Sample, srv server) error {
	sh := shape{producers: 1, window: pipelineWindow, partitions: 1}
	if err := srv.create(ctx, sh); err != nil {
		return err
	}
	pubs, err := srv.publishers(ctx, sh, s.Size, uint64(s.Round))
	if err != nil {
		return err
	}
	defer closeAll(pubs)
	defer context.AfterFunc(ctx, func() { closeAll(pubs) })()
	if err := runAll(pubs, stopRule{count: uint64(r.cfg.CatchupMessages), limit: fillTimes * r.cfg.Duration}); err != nil {
		return err
	}
	total := NewTally(pubs[0].Completed(), 0)
	members, err := srv.members(ctx, queueWorkers, sh, total, false)
	if err != nil {
		return err
	}
	defer closeAll(members)
	return r.measure(srv, s, total.received.Load, func() error {
		workers, ctx := newTeam(ctx)
		for _, m := range members {
			workers.start(func() error { return m.Run(ctx) })
		}
		return workers.wait()
	})
}

func workQueueGoals() []goal {
	const idealRate = queueWorkers * float64(time.Second) / float64(slowJobTime)
	return []goal{
		{what: "work queue, 0.2 s jobs: time / ideal", bound: 1.3, most: true, value: func(m *medians) (float64, bool) {
			return idealRate / m.of(workQueueName, slowVariant, mortardName, queueSize, msgsPerSec), !m.bad
		}},
		{what: "work queue, flat out / rabbitmq", bound: 5, value: func(m *medians) (float64, bool) {
			rate := func(system string) float64 { return m.of(workQueueName, flatOutVariant, system, queueSize, msgsPerSec) }
			return rate(mortardName) / rate("rabbitmq"), !m.bad
		}},
		keyOrderGoal(defaultCreditVariant),
		keyOrderGoal(flatOutVariant),
	}
}

func keyOrderGoal(variant string) goal {
	what := "work queue, " + variant + ": order per key / unordered"
	return goal{what: what, bound: 0.7, value: func(m *medians) (float64, bool) {
		rate := func(suffix string) float64 {
			return m.of(workQueueName, variant+suffix, mortardName, queueSize, msgsPerSec)
		}
		return rate(keyOrderSuffix) / rate(keysSuffix), !m.bad
	}}
}
