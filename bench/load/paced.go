package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Shortfall is the share by which a broker may fall short of a fixed rate before it counts as overloaded.
const Shortfall = 0.05

// dueAfter returns when the nth message, from 0, of a run at a fixed rate is due.
func dueAfter(n uint64, rate float64) time.Duration {
	return time.Duration(float64(n) / rate * float64(time.Second))
}

// Messages returns how many messages are due during d at the job's rate: at least one.
func (j Job) Messages(d time.Duration) uint64 { return max(1, uint64(j.Rate*d.Seconds())) }

// Summarize returns the result of a run of length d at a fixed rate, from its latencies in order of time. The run is
// overloaded if its queue grew. That is judged by the medians of the first and the last third, which ignore a short
// stall.
func Summarize(latencies []time.Duration, d time.Duration) Result {
	res := Result{Messages: uint64(len(latencies)), Elapsed: d, Latency: NewHistogram()}
	for _, l := range latencies {
		Record(res.Latency, l)
	}
	if n := len(latencies) / 3; n > 0 {
		median := func(part []time.Duration) time.Duration { return slices.Sorted(slices.Values(part))[n/2] }
		growth := (median(latencies[len(latencies)-n:]) - median(latencies[:n])) * 3 / 2
		res.Overloaded = float64(growth) > Shortfall*float64(d)
		if res.Overloaded {
			res.Elapsed += growth
		}
	}
	return res
}

// pacer runs a Paced or Deliver job. A value starts with the time since epoch at which it was due.
type pacer struct {
	job      Job
	crew     crew
	epoch    time.Time
	progress *atomic.Uint64
	// began is when the first message of the last run was due.
	began time.Time

	mu        sync.Mutex
	latencies []time.Duration
	// delivered has the due times, which identify the messages. It is nil without Job.Failover.
	delivered map[time.Duration]bool
}

func (l Library) paced(ctx context.Context, job Job, progress *atomic.Uint64) (Result, error) {
	// The sender keeps a processor while it sleeps.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1))
	c, err := l.connect(ctx, job, new(atomic.Uint64))
	if err != nil {
		return Result{}, err
	}
	defer c.close()
	p := &pacer{job: job, crew: c, epoch: time.Now(), progress: progress}
	if job.Failover {
		p.delivered = make(map[time.Duration]bool, job.Messages(job.LeadIn+job.Duration))
	}
	arrived := func(_ int, v []byte) { p.complete(time.Duration(binary.BigEndian.Uint64(v))) }
	err = l.withGroups(ctx, job, arrived, func(ctx context.Context) error {
		if err := p.prime(ctx); err != nil {
			return err
		}
		if err := p.run(ctx, job.Messages(job.LeadIn)); err != nil {
			return err
		}
		return job.Timed(func() error { return p.run(ctx, job.Messages(job.Duration)) })
	})
	if err != nil {
		return Result{}, err
	}
	res := Summarize(p.latencies, job.Duration)
	res.Timeline, res.Began = p.latencies, p.began
	if job.Kind == Deliver {
		res.PublishLatency = c[0].Latency()
	}
	return res, nil
}

// prime waits for the producers' connections and the groups' assignments, and reaches every partition with keys
// or by round robin.
func (p *pacer) prime(ctx context.Context) error {
	count := uint64(1)
	if p.job.Keyed {
		count = keyCount
	} else if p.job.RoundRobin {
		count = uint64(p.job.Topic.Partitions)
	}
	want := p.progress.Load() + count*uint64(len(p.crew)*p.job.groups())
	if err := p.crew.each(connecting, func(s *Sender) error { return s.Run(count, nil) }); err != nil {
		return err
	}
	return p.await(ctx, want)
}

func (p *pacer) complete(due time.Duration) {
	took := time.Since(p.epoch) - due
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.job.Failover {
		if p.delivered[due] {
			return
		}
		p.delivered[due] = true
	}
	p.latencies = append(p.latencies, took)
	p.progress.Add(1)
}

func (p *pacer) await(ctx context.Context, want uint64) error {
	o := p.crew[0].o
	err := poll(ctx, func() bool { return p.progress.Load() >= want || o.err() != nil })
	if completed := p.progress.Load(); err != nil && completed < want {
		err = fmt.Errorf("%d of the acknowledged messages did not arrive: %w", want-completed, err)
	}
	return errors.Join(err, o.err())
}

// run sends count messages, through the producers in turn, and waits until all are complete. It sleeps on a thread of
// its own, because the lateness of Go's timers would count as latency.
func (p *pacer) run(ctx context.Context, count uint64) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // without it, every broker's latency is a little higher

	expected := count * uint64(max(1, p.job.groups()))
	p.mu.Lock()
	p.latencies = make([]time.Duration, 0, expected)
	p.mu.Unlock()
	p.crew[0].Latency().Reset()
	want, start := p.progress.Load()+expected, time.Since(p.epoch)+time.Millisecond
	p.began = p.epoch.Add(start)
	chunk := make([]message, 1)
	for i := range count {
		s, due := p.crew[i%uint64(len(p.crew))], start+dueAfter(i, p.job.Rate)
		var responded func()
		if chunk[0] = s.src.take(1)[0]; p.job.Kind == Deliver {
			chunk[0].value = slices.Clone(chunk[0].value)
			binary.BigEndian.PutUint64(chunk[0].value, uint64(due))
			responded = func() { s.o.record(p.epoch.Add(due)) }
		} else {
			responded = func() { p.complete(due) }
		}
		if b, ok := s.p.(buffered); ok && due > time.Since(p.epoch) {
			if err := b.push(); err != nil {
				return err
			}
		}
		for wait := due - time.Since(p.epoch); wait > 0; wait = due - time.Since(p.epoch) {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(wait))), nil) // after EINTR, the loop sleeps again
		}
		if err := errors.Join(s.p.send(s.ctx, chunk, responded), s.o.err(), ctx.Err()); err != nil {
			return err
		}
	}
	if err := p.crew.each(connecting, func(s *Sender) error { return s.p.flush(ctx) }); err != nil {
		return err
	}
	return p.await(ctx, want)
}
