package rows

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
)

// withAndWithoutFault measures a turn with the row's fault, and its baseline. Each has a new topic and new clients.
// Their order changes with the round, and no topic is deleted between them.
func withAndWithoutFault(ctx context.Context, e *Entrant, s *results.Sample) error {
	s.Unsteady = e.Server.IsJava() && e.Server.restarted
	baseline := *s
	baseline.Fault = &results.FaultOutcome{}
	s.Fault = &results.FaultOutcome{Baseline: &baseline}
	trials := []*faultTrial{{entrant: e, sample: &baseline}, {entrant: e, sample: s, fault: e.Row.Fault}}
	order := TurnOrder(trials, s.Round)
	return e.WithJob(ctx, func(first load.Job) error {
		if err := order[0].run(ctx, first); err != nil {
			return err
		}
		return e.WithJob(ctx, func(second load.Job) error { return order[1].run(ctx, second) })
	})
}

// faultTrial is one turn of a row with a fault.
type faultTrial struct {
	entrant *Entrant
	sample  *results.Sample
	// fault is nil for the baseline.
	fault    *Fault
	progress atomic.Uint64
}

func (t *faultTrial) run(ctx context.Context, job load.Job) error {
	count := 0
	if t.fault != nil {
		count, job.Duration = t.fault.schedule(job.Duration)
	}
	job.Group = t.entrant.NewName()
	job.Meter = func(timed func() error) error { return t.meter(ctx, job.Topic, count, timed) }
	res, err := t.entrant.Client.Run(ctx, job, &t.progress)
	if err != nil {
		return err
	}
	t.sample.SetResult(res)
	if t.fault == nil {
		return nil
	}
	if !t.fault.Repeats() {
		t.sample.Overloaded = false // the queue grew because of the outage
	}
	// Kafka may write nothing during a stall if it does not flush, or lacks CPU time. The report says so.
	mayBeIdle := t.fault.kind == diskStall && t.entrant.Server.IsJava()
	if t.sample.Fault.Confirmed == 0 && !mayBeIdle {
		return errors.New("the fault did not take effect: no write waited, or the process did not pause")
	}
	if t.sample.Fault.LeaderChanged {
		return t.checkStored(ctx, job, res.Total)
	}
	return nil
}

// meter runs the timed part of the job beside count faults, and waits until the cluster has recovered.
func (t *faultTrial) meter(ctx context.Context, topic load.Topic, count int, timed func() error) error {
	h := t.entrant.Server
	leader, epoch, err := h.Cluster().Leader(ctx, topic.Name)
	if err != nil {
		return err
	}
	in := &injector{fault: t.fault, host: h.Host, node: leader, outcome: t.sample.Fault}
	if t.fault != nil && t.fault.follower {
		in.node = (leader + 1) % t.entrant.Row.Nodes
	}
	err = t.watchMachine(ctx, func() error {
		both, ctx := errgroup.WithContext(ctx)
		both.Go(timed)
		both.Go(func() error { return in.run(ctx, count) })
		return both.Wait()
	})
	if err != nil {
		return err
	}
	if t.fault != nil && t.fault.endsProcess() {
		h.restarted = true
		if err := h.Cluster().Restart(in.node); err != nil {
			return err
		}
	}
	_, epochAfter, err := h.Cluster().Leader(ctx, topic.Name)
	t.sample.Fault.LeaderChanged = epochAfter != epoch
	return err
}

// watchMachine records the machine's pauses and CPU time while fn runs. It reads no broker, since one may exit.
func (t *faultTrial) watchMachine(ctx context.Context, fn func() error) error {
	runtime.GC() // the garbage of the setup
	return withPauseProbe(ctx, t.sample, func() error {
		return host.MeasureMachine(t.sample, t.progress.Load, fn)
	})
}

// checkStored reads the topic again, since a new leader could lack messages that the old one has delivered.
func (t *faultTrial) checkStored(ctx context.Context, job load.Job, count uint64) error {
	stored := load.Job{Kind: load.Drain, Topic: job.Topic, Group: t.entrant.NewName(), Size: job.Size, Count: count}
	if _, err := t.entrant.Client.Run(ctx, stored, new(atomic.Uint64)); err != nil {
		return fmt.Errorf("read the acknowledged messages from the new leader: %w", err)
	}
	return nil
}
