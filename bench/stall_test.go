package bench

import (
	"context"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// stallingClient stops a broker for a while, once the timed part of a job has completed a message.
type stallingClient struct {
	load.Client
	pid    int
	length time.Duration
}

func (c stallingClient) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (load.Result, error) {
	meter := job.Meter
	job.Meter = func(timed func() error) error {
		return meter(func() error {
			before, result := progress.Load(), make(chan error, 1)
			go func() { result <- timed() }()
			for progress.Load() == before && len(result) == 0 {
				time.Sleep(time.Millisecond)
			}
			stall(c.pid, 0, c.length)()
			return <-result
		})
	}
	return c.Client.Run(ctx, job, progress)
}

func TestArena_ABrokerStallIsNotAttributedToTheMachine(t *testing.T) {
	if _, err := os.Stat("/proc/thread-self/schedstat"); err != nil {
		t.Skip("the kernel has no scheduler statistics:", err)
	}
	const length = 1500 * time.Millisecond
	cfg := briefConfig(t, rows.DeliveryRow(1000))
	cfg.Systems, cfg.WarmupLimit, cfg.Duration = []string{systems.Mortard}, 0, length
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	trial := st.Trial
	st.Trial = func(ctx context.Context, e *rows.Entrant, s *results.Sample) error {
		stalling := *e
		stalling.Client = stallingClient{e.Client, e.Server.PIDs()[0], length}
		return trial(ctx, &stalling, s)
	}
	a.runRow(t.Context(), st)
	if len(a.samples) != 1 {
		t.Fatal(a.errs)
	}
	s := a.samples[0]
	for until, q := range map[string]*results.Quantiles{"publish": s.PublishLatency, "delivery": s.Latency} {
		if q.P99 < 0.5*float64(length.Microseconds()) || s.Pauses.Seconds == 0 || s.Pauses.Explain(q.P99) {
			t.Errorf("%s: p99 is %.0f µs, with the pauses %+v", until, q.P99, s.Pauses)
		}
	}
}

// A generator that waited for the broker would record one slow message, not every one that was due meanwhile.
func TestArena_AStallAppearsInTheTail(t *testing.T) {
	const length = 50 * time.Millisecond
	cfg := briefConfig(t, rows.DeliveryRow(2000))
	cfg.Systems, cfg.WarmupLimit = []string{systems.Floor, systems.Mortard}, 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Trial = func(ctx context.Context, e *rows.Entrant, s *results.Sample) error {
		return e.WithJob(ctx, func(job load.Job) error {
			job.Duration, job.Meter = 10*length, func(timed func() error) error {
				defer stall(e.Server.PIDs()[0], 4*length, length)() // by then the schedule has begun
				return timed()
			}
			job.Group = "g"
			res, err := e.Client.Run(ctx, job, new(atomic.Uint64))
			s.SetResult(res)
			return err
		})
	}
	a.runRow(t.Context(), st)
	if len(a.samples) != 2 {
		t.Fatalf("got %d samples and %v", len(a.samples), a.errs)
	}
	ofFloor, ofMortard := a.samples[0], a.samples[1]
	for name, q := range map[string]*results.Quantiles{
		"floor's publish": ofFloor.PublishLatency, "floor's delivery": ofFloor.Latency,
		"publish": ofMortard.PublishLatency, "delivery": ofMortard.Latency,
	} {
		if q.P99 < 0.5*float64(length.Microseconds()) { // a tenth of the messages were due during the stall
			t.Errorf("%s: p99 is %.0f µs", name, q.P99)
		}
	}
}

// stall suspends a process once, after a delay. The result waits until that is over.
func stall(pid int, delay, length time.Duration) (wait func()) {
	done := make(chan struct{})
	time.AfterFunc(delay, func() {
		defer close(done)
		syscall.Kill(pid, syscall.SIGSTOP)
		time.Sleep(length)
		syscall.Kill(pid, syscall.SIGCONT)
	})
	return func() { <-done }
}
