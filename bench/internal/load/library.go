package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	keyCount = 1 << 14
	// A producer is handed up to chunkCount messages and chunkBytes of values at once.
	chunkCount = 1024
	chunkBytes = 512 << 10
	// primeCount messages reach every partition, so connections and leaders are ready before the time is taken.
	primeCount = 4096
	// patience is how much longer than planned a job may take.
	patience = 10 * time.Minute
)

// message is borrowed by a producer until its flush returns.
type message struct{ key, value []byte }

type producer interface {
	// send queues messages, and blocks while the window is full. It does not keep the slice.
	send(ctx context.Context, chunk []message) error
	// sendOne returns when the broker has responded.
	sendOne(ctx context.Context, m message) error
	flush(ctx context.Context) error
	close()
}

// outcomes collects the responses to a producer's messages.
type outcomes struct {
	acked   *atomic.Uint64
	failure atomic.Pointer[error]
}

func (o *outcomes) add(n int, err error) {
	if err == nil {
		o.acked.Add(uint64(n))
		return
	}
	first := err // taking the address of err would allocate in every call
	o.failure.CompareAndSwap(nil, &first)
}

func (o *outcomes) err() error {
	if err := o.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// sink receives what a consumer gets. assigned is called for each assignment, and value for one message at a time.
type sink struct {
	assigned func()
	value    func([]byte)
}

// adapter is what differs between client libraries.
type adapter interface {
	Create(ctx context.Context, t Topic) error
	Delete(ctx context.Context, t Topic) error
	producer(ctx context.Context, job Job, o *outcomes) (producer, error)
	// consume is a member of the job's group until ctx ends, and then leaves it.
	consume(ctx context.Context, job Job, s sink) error
}

// Library is a Client that uses a Go library in this process.
type Library struct{ adapter }

// Run implements Client.
func (l Library) Run(ctx context.Context, job Job, progress *atomic.Uint64) (Result, error) {
	ctx, cancel := context.WithTimeout(ctx, job.LeadIn+job.Duration+patience)
	defer cancel()
	if job.Kind == Drain {
		return l.drain(ctx, job, progress)
	}
	if f, ok := l.adapter.(franz); ok && job.Kind == Transact {
		return f.transact(ctx, job, progress)
	}
	o := &outcomes{acked: progress}
	p, err := l.producer(ctx, job, o)
	if err != nil {
		return Result{}, err
	}
	defer p.close()
	var res Result
	before := progress.Load()
	switch job.Kind {
	case Publish:
		res, err = publish(ctx, job, p, o)
	case Single:
		res, err = single(ctx, job, p, o)
	default:
		res, err = l.deliver(ctx, job, p)
	}
	res.Total = progress.Load() - before
	return res, errors.Join(err, o.err())
}

// source yields messages of random bytes.
type source struct {
	messages    []message
	next, chunk int
}

func newSource(job Job) *source {
	s := &source{messages: make([]message, keyCount), chunk: min(max(1, chunkBytes/job.Size), chunkCount)}
	data := make([]byte, max(1, 2*chunkBytes/job.Size)*job.Size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	for i := range s.messages {
		at := i * job.Size % len(data)
		s.messages[i].value = data[at : at+job.Size]
		if job.Keyed {
			s.messages[i].key = fmt.Appendf(nil, "key-%06d", i)
		}
	}
	return s
}

// take returns the next messages: at least one, and at most limit.
func (s *source) take(limit uint64) []message {
	s.next %= len(s.messages)
	n := int(min(uint64(min(s.chunk, len(s.messages)-s.next)), limit))
	s.next += n
	return s.messages[s.next-n : s.next]
}

func publish(ctx context.Context, job Job, p producer, o *outcomes) (Result, error) {
	src := newSource(job)
	// sendFor sends at least one chunk. A limit of 0 is no limit.
	sendFor := func(count uint64, d time.Duration) error {
		if count == 0 {
			count = 1<<64 - 1
		}
		for began := time.Now(); ; {
			chunk := src.take(count)
			if err := errors.Join(p.send(ctx, chunk), o.err(), ctx.Err()); err != nil {
				return err
			}
			if count -= uint64(len(chunk)); count == 0 || d > 0 && time.Since(began) >= d {
				return p.flush(ctx)
			}
		}
	}
	if job.LeadIn > 0 {
		if err := errors.Join(sendFor(primeCount, 0), sendFor(0, job.LeadIn)); err != nil {
			return Result{}, err
		}
	}
	before, began := o.acked.Load(), time.Now()
	err := sendFor(job.Count, job.Duration)
	return Result{Messages: o.acked.Load() - before, Elapsed: time.Since(began)}, err
}

func single(ctx context.Context, job Job, p producer, o *outcomes) (Result, error) {
	m := newSource(job).take(1)[0]
	var res Result
	for _, d := range []time.Duration{0, job.LeadIn, job.Duration} { // the first message waits for the connection
		res = Result{Latency: NewHistogram()}
		for began := time.Now(); res.Messages == 0 || res.Elapsed < d; res.Messages++ {
			sent := time.Since(began)
			if err := p.sendOne(ctx, m); err != nil {
				return Result{}, err
			}
			res.Elapsed = time.Since(began)
			Record(res.Latency, res.Elapsed-sent)
			o.add(1, nil)
		}
	}
	return res, nil
}

func (l Library) drain(ctx context.Context, job Job, progress *atomic.Uint64) (Result, error) {
	const step = 1024 // messages per update of progress
	reading, stop := context.WithCancel(ctx)
	defer stop()
	var res Result
	var began atomic.Pointer[time.Time]
	err := l.consume(reading, job, sink{
		assigned: func() { began.CompareAndSwap(nil, new(time.Now())) },
		value: func([]byte) {
			if res.Total++; res.Total%step == 0 {
				progress.Add(step)
			}
			if res.Total == job.Count {
				res.Messages, res.Elapsed = job.Count, time.Since(*began.Load())
				stop()
			}
		},
	})
	progress.Add(res.Total % step)
	if err == nil && res.Total != job.Count {
		err = errors.Join(fmt.Errorf("the group received %d of %d messages", res.Total, job.Count), ctx.Err())
	}
	return res, err
}

func (l Library) deliver(ctx context.Context, job Job, p producer) (Result, error) {
	// The sender keeps a processor while it sleeps.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1))
	untimed, timed := uint64(job.Rate*job.LeadIn.Seconds()), max(1, uint64(job.Rate*job.Duration.Seconds()))
	res := Result{Latency: NewHistogram(), Elapsed: job.Duration}
	group, ctx := errgroup.WithContext(ctx)
	reading, stop := context.WithCancel(ctx)
	defer stop()

	// A value starts with its due time since epoch. That is 0 for the probe, and 1 during the lead-in.
	epoch, probed := time.Now(), make(chan struct{}, 1)
	group.Go(func() error {
		return l.consume(reading, job, sink{assigned: func() {}, value: func(v []byte) {
			switch due := time.Duration(binary.BigEndian.Uint64(v)); {
			case due == 0 && len(probed) == 0:
				probed <- struct{}{}
			case due > 1:
				Record(res.Latency, time.Since(epoch)-due)
				if res.Messages++; res.Messages == timed {
					stop()
				}
			}
		}})
	})
	group.Go(func() error {
		if err := p.sendOne(ctx, message{value: make([]byte, job.Size)}); err != nil {
			return err
		}
		select {
		case <-probed:
		case <-ctx.Done():
			return ctx.Err()
		}
		return sendAtRate(ctx, job, p, epoch, untimed, timed)
	})
	err := group.Wait()
	if err == nil && res.Messages < timed {
		err = fmt.Errorf("the group received %d of %d messages", res.Messages, timed)
	}
	return res, err
}

// sendAtRate sleeps on a thread of its own, because the lateness of Go's timers would count as latency.
func sendAtRate(ctx context.Context, job Job, p producer, epoch time.Time, untimed, timed uint64) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // without it, every broker's latency is a little higher

	template, chunk := newSource(job).take(1)[0].value, make([]message, 1)
	start := time.Since(epoch) + time.Millisecond
	var values []byte
	for i := range untimed + timed {
		due := start + time.Duration(float64(i)/job.Rate*float64(time.Second))
		if len(values) < job.Size {
			values = make([]byte, max(job.Size, chunkBytes))
		}
		chunk[0].value, values = values[:job.Size], values[job.Size:]
		copy(chunk[0].value, template)
		binary.BigEndian.PutUint64(chunk[0].value, uint64(due))
		if i < untimed {
			binary.BigEndian.PutUint64(chunk[0].value, 1)
		}
		for wait := due - time.Since(epoch); wait > 0; wait = due - time.Since(epoch) {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(wait))), nil) // after EINTR, the loop sleeps again
		}
		if err := errors.Join(p.send(ctx, chunk), ctx.Err()); err != nil {
			return err
		}
	}
	return p.flush(ctx)
}
