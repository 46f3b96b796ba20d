package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

const (
	keyCount = 1 << 14
	// A producer is handed up to chunkCount messages and chunkBytes of values at once, or windowChunk messages if
	// Job.Window is set.
	chunkCount  = 1024
	chunkBytes  = 512 << 10
	windowChunk = 64
)

// source yields a job's messages. Its copies are independent.
type source struct {
	messages []message
	taken    uint64
	chunk    int
}

func newSource(job Job) *source {
	s := &source{messages: make([]message, keyCount), chunk: min(max(1, chunkBytes/job.Size), chunkCount)}
	if job.Window > 0 {
		s.chunk = min(s.chunk, windowChunk)
	}
	data := make([]byte, max(job.Size, 2*chunkBytes))
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	if job.Text {
		for i, b := range data {
			data[i] = 'a' + b%('z'-'a'+1)
		}
	}
	for i := range s.messages {
		s.messages[i].value = data[i%(len(data)/job.Size)*job.Size:][:job.Size]
		if job.Keyed {
			s.messages[i].key = fmt.Appendf(nil, "key-%06d", i)
		}
	}
	return s
}

// take returns the next messages: at least one, and at most limit.
func (s *source) take(limit uint64) []message {
	chunk := s.messages[s.taken%keyCount:]
	chunk = chunk[:min(uint64(min(s.chunk, len(chunk))), limit)]
	s.taken += uint64(len(chunk))
	return chunk
}

// outcomes collects the responses to the messages of a job's producers.
type outcomes struct {
	acked   *atomic.Uint64
	failure atomic.Pointer[error]

	mu      sync.Mutex
	latency *hdrhistogram.Histogram
}

func newOutcomes(acked *atomic.Uint64) *outcomes {
	return &outcomes{acked: acked, latency: NewHistogram()}
}

func (o *outcomes) add(n int, err error) {
	if err == nil {
		o.acked.Add(uint64(n))
		return
	}
	first := err // taking the address of err would allocate in every call
	o.failure.CompareAndSwap(nil, &first)
}

func (o *outcomes) record(sent time.Time) {
	took := time.Since(sent)
	o.mu.Lock()
	defer o.mu.Unlock()
	Record(o.latency, took)
}

func (o *outcomes) err() error {
	if err := o.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Sender is one producer that publishes as fast as the broker responds.
type Sender struct {
	ctx   context.Context
	p     producer
	o     *outcomes
	src   source
	waits bool // for each response
}

// Open connects the producer of a Publish or Single job, for a caller that decides itself when it runs.
func (l Library) Open(ctx context.Context, job Job) (*Sender, error) {
	c, err := l.connect(ctx, job, new(atomic.Uint64))
	if err != nil {
		return nil, err
	}
	return c[0], nil
}

// Run publishes until count messages are sent or more returns false, and waits for the responses. A count of 0 and a
// nil function set no limit.
func (s *Sender) Run(count uint64, more func() bool) error {
	if count == 0 {
		count = math.MaxUint64
	}
	for count > 0 && (more == nil || more()) {
		n, err := s.step(count)
		if err := errors.Join(err, s.o.err(), s.ctx.Err()); err != nil {
			return err
		}
		count -= uint64(n)
	}
	return errors.Join(s.p.flush(s.ctx), s.o.err())
}

// step sends up to limit messages, and times the first.
func (s *Sender) step(limit uint64) (int, error) {
	sent := time.Now()
	if s.waits {
		s.o.add(1, s.p.sendOne(s.ctx, s.src.take(1)[0]))
		s.o.record(sent)
		return 1, nil
	}
	chunk := s.src.take(limit)
	return len(chunk), s.p.send(s.ctx, chunk, func() { s.o.record(sent) })
}

// RunAt is Run at an average of rate messages per second, in chunks.
func (s *Sender) RunAt(rate float64, more func() bool) error {
	began, first := time.Now(), s.src.taken
	return s.Run(0, func() bool {
		time.Sleep(dueAfter(s.src.taken-first, rate) - time.Since(began))
		return more()
	})
}

// runFor is Run for at most d, unless that is 0. It always sends something.
func (s *Sender) runFor(count uint64, d time.Duration) error {
	began, first := time.Now(), s.src.taken
	return s.Run(count, func() bool { return d == 0 || s.src.taken == first || time.Since(began) < d })
}

// Completed returns the number of acknowledged messages. Any goroutine may call it.
func (s *Sender) Completed() uint64 { return s.o.acked.Load() }

// Latency has a sample of the times until a response. It must not be used during Run.
func (s *Sender) Latency() *hdrhistogram.Histogram { return s.o.latency }

// Close disconnects the producer. Run has reported what failed.
func (s *Sender) Close() error {
	s.p.close()
	return nil
}
