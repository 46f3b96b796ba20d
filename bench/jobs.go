package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/client"
)

// Jobs is the workload that measures a work queue with default settings, beside the peers that have Peer.WorkQueues.
// Its jobs take no time, so the figures are the queue's own cost.
const Jobs = "jobs"

const (
	jobSize = 100
	// Each worker has a connection and runs jobConcurrency handlers. As many publishes are in flight as jobs can run.
	jobWorkers     = 4
	jobConcurrency = 8
	jobWindow      = jobWorkers * jobConcurrency
	// steadyJobRate is low enough for a broker that flushes each job separately.
	steadyJobRate = 200
	// A backlog is filled for backlogFillTimes durations, up to maxJobBacklog.
	backlogFillTimes = 3
	maxJobBacklog    = 100_000

	flowVariant, jobBacklogVariant, steadyJobsVariant = "publish and work", "backlog", "publish to start"
)

func (l *caseList) jobCases() {
	targets := slices.DeleteFunc(l.cfg.targets(1), func(t *target) bool {
		lacksQueues := func(p *Peer) bool { return p.Name == t.name && !p.WorkQueues }
		return !t.durable || slices.ContainsFunc(l.cfg.Peers, lacksQueues)
	})
	l.each(targets, Jobs, flowVariant, jobSize, onWorkQueue(jobFlow))
	l.each(targets, Jobs, jobBacklogVariant, jobSize, onWorkQueue(jobBacklog))
	l.each(targets, Jobs, steadyJobsVariant, jobSize, onWorkQueue(steadyJobs))
}

// onWorkQueue gives a load a server whose group is a work queue.
func onWorkQueue(run loadFunc) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		if peer, ok := srv.(*peerServer); ok {
			return run(ctx, r, s, peerQueue{peer})
		}
		broker := srv.(*mortardServer)
		c, err := client.Dial(ctx, broker.addr)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(ctx, r, s, sharedQueue{broker, c})
	}
}

// jobFlow publishes at full speed while the workers run.
func jobFlow(ctx context.Context, r *runner, s *Sample, srv server) error {
	c, err := gather(ctx, s, srv, jobWorkers, jobWindow, NewTally(unknownYet, 0))
	if err != nil {
		return err
	}
	defer c.close()
	return measureJobs(ctx, r, s, srv, c, func(ctx context.Context) error {
		return publishJobs(ctx, c, stopRule{limit: r.cfg.loadTime()})
	})
}

// jobBacklog starts the workers when all jobs are stored.
func jobBacklog(ctx context.Context, r *runner, s *Sample, srv server) error {
	c, err := gather(ctx, s, srv, jobWorkers, pipelineWindow, NewTally(unknownYet, 0))
	if err != nil {
		return err
	}
	defer c.close()
	filled := stopRule{count: maxJobBacklog, limit: backlogFillTimes * r.cfg.Duration}
	if err := publishJobs(ctx, c, filled); err != nil {
		return err
	}
	return measureJobs(ctx, r, s, srv, c, func(context.Context) error { return nil })
}

// steadyJobs reports the time from when a publish is due until its job starts.
func steadyJobs(ctx context.Context, r *runner, s *Sample, srv server) error {
	err := endToEndAt(ctx, r, s, srv, jobWorkers, steadyJobRate)
	s.Latency, s.DeliverLatency = s.DeliverLatency, nil
	return err
}

func publishJobs(ctx context.Context, c *crowd, rule stopRule) error {
	defer context.AfterFunc(ctx, func() { c.pub.Close() })()
	err := runAll([]publisher{c.pub}, rule)
	c.total.want.Store(c.pub.Completed())
	return err
}

// measureJobs counts the time until the last job starts. The workers notice the end only later.
func measureJobs(
	ctx context.Context, r *runner, s *Sample, srv server, c *crowd, meanwhile func(context.Context) error,
) error {
	began := now()
	if err := c.run(ctx, r, s, srv, meanwhile); err != nil {
		return err
	}
	s.Messages, s.Seconds = c.total.received.Load(), time.Duration(c.total.last.Load()-began).Seconds()
	if published := c.pub.Completed(); s.Messages != published {
		return fmt.Errorf("%d jobs were published, but %d were started", published, s.Messages)
	}
	s.MsgsPerSec = float64(s.Messages) / s.Seconds
	s.MBPerSec = s.MsgsPerSec * float64(s.Size) / 1e6
	s.DeliverLatency = nil // it would only show the length of the queue
	return nil
}

// peerQueue is a peer with one work queue.
type peerQueue struct{ *peerServer }

func (q peerQueue) create(ctx context.Context, _ shape) error {
	q.first = q.next
	q.next++
	return q.srv.(WorkQueueServer).CreateWorkQueue(ctx, q.first)
}

// sharedQueue is a mortard whose members are Go consumers in a shared group.
type sharedQueue struct {
	*mortardServer
	client *client.Client
}

func (q sharedQueue) members(ctx context.Context, n int, _ shape, total *Tally, _ bool) (list []member, err error) {
	if _, err := q.client.DeclareGroup(ctx, topicName, groupName, client.GroupOptions{Shared: true}); err != nil {
		return nil, err
	}
	for range n {
		k, err := q.client.NewConsumer(ctx, topicName, groupName, client.ConsumerOptions{Concurrency: jobConcurrency})
		if err != nil {
			return nil, err
		}
		list = append(list, &jobWorker{consumer: k, total: total, started: newHist()})
	}
	return list, nil
}

// jobWorker is a member that uses the Go client as an application would.
type jobWorker struct {
	consumer *client.Consumer
	total    *Tally

	mu      sync.Mutex
	started *hdrhistogram.Histogram
}

func (w *jobWorker) Run(ctx context.Context) error {
	running, stop := load.Watch(ctx, &w.total.received)
	defer stop()
	go func() {
		for running.Err() == nil && !w.total.complete() {
			time.Sleep(groupPoll)
		}
		stop()
	}()
	if err := w.consumer.Run(running, w.handle); err != nil || !w.total.complete() {
		return fmt.Errorf("work, after %v: %w", w.total, errors.Join(err, context.Cause(running)))
	}
	return nil
}

func (w *jobWorker) handle(_ context.Context, m *client.Message) error {
	at := now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.total.received.Load() >= w.total.warm {
		record(w.started, at-int64(binary.BigEndian.Uint64(m.Value)))
	}
	w.total.add(at, 1, len(m.Value))
	return nil
}

func (w *jobWorker) Latencies() (delivered, acked *hdrhistogram.Histogram) {
	return w.started, newHist()
}

func (w *jobWorker) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), peerSilence)
	defer cancel()
	return w.consumer.Close(ctx)
}

func jobGoals() (list []goal) {
	for _, variant := range []string{flowVariant, jobBacklogVariant} {
		ratio := func(m *medians) (float64, bool) {
			rate := func(system string) float64 { return m.of(Jobs, variant, system, jobSize, msgsPerSec) }
			return rate(mortardName) / rate("nats-always"), !m.bad
		}
		list = append(list, goal{what: "jobs, " + variant + " / nats-always", bound: 2, value: ratio})
	}
	return list
}
