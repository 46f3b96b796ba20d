package rows

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
)

// faultKind is what happens to a node.
type faultKind int

const (
	diskStall faultKind = iota
	processPause
	processStop
	processKill
)

const (
	// faultDelay is the time from the start of a turn to its first fault.
	faultDelay = 100 * time.Millisecond
	// recoveryTime is how long the load continues after a single fault.
	recoveryTime = time.Second
)

// Fault is what a row does to one of three nodes.
type Fault struct {
	kind     faultKind
	follower bool
	// Length is that of a stall or a pause. A node that has exited stays down until the turn ends, and at least so long.
	Length time.Duration
	// period is the time from the start of one fault to the next, or 0 for a single fault.
	period time.Duration
}

// Repeats reports whether a turn has the fault periodically, and not just once.
func (f *Fault) Repeats() bool { return f.period > 0 }

func (f *Fault) endsProcess() bool { return f.kind == processStop || f.kind == processKill }

// schedule returns the number of faults in a turn of at least the wanted length, and the length that they need.
func (f *Fault) schedule(wanted time.Duration) (count int, turn time.Duration) {
	if !f.Repeats() {
		return 1, max(wanted, faultDelay+f.Length+recoveryTime)
	}
	periods := (wanted + f.period - 1) / f.period
	return int(periods), periods * f.period
}

// injector applies a fault to one node, and records the outcome.
type injector struct {
	fault   *Fault
	host    *host.Host
	node    int
	outcome *results.FaultOutcome
}

// run injects count faults. No disk is stalled and no process paused when it returns, even if ctx has ended.
func (in *injector) run(ctx context.Context, count int) error {
	next := time.Now().Add(faultDelay)
	for range count {
		if err := sleepFor(ctx, time.Until(next)); err != nil {
			return err
		}
		began := time.Now()
		confirmed, err := in.inject(ctx)
		if err != nil {
			return err
		}
		in.outcome.Count++
		in.outcome.Seconds += time.Since(began).Seconds()
		if confirmed {
			in.outcome.Confirmed++
		}
		next = next.Add(in.fault.period)
	}
	return nil
}

func (in *injector) inject(ctx context.Context) (confirmed bool, err error) {
	switch in.fault.kind {
	case diskStall:
		return in.stallDisk(ctx)
	case processPause:
		return in.pauseProcess(ctx)
	case processStop:
		return true, in.host.Cluster().End(ctx, in.node, syscall.SIGTERM)
	default:
		return true, in.host.Cluster().End(ctx, in.node, syscall.SIGKILL)
	}
}

func (in *injector) stallDisk(ctx context.Context) (confirmed bool, err error) {
	disk := in.host.Disks[in.node]
	err = disk.Stall(func() error {
		interrupted := sleepFor(ctx, in.fault.Length)
		pending, err := disk.PendingWrites()
		confirmed = pending > 0
		return errors.Join(interrupted, err)
	})
	return confirmed, err
}

func (in *injector) pauseProcess(ctx context.Context) (confirmed bool, err error) {
	pid := in.host.Cluster().Brokers()[in.node]
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return false, err
	}
	interrupted := sleepFor(ctx, in.fault.Length)
	confirmed = machine.IsPaused(pid)
	return confirmed, errors.Join(interrupted, syscall.Kill(pid, syscall.SIGCONT))
}

func sleepFor(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
