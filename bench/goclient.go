package bench

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/mortarmq/mortarmq/client"
)

const (
	// batchWindow is what a goSender has in flight on fewPartitions. The peers get the same.
	batchWindow = fewPartitions * maxWindow
	// sendChunk messages share one reading of the clock and one latency sample.
	sendChunk = 64
)

// goTopic is a topic that is used through the public Go client.
type goTopic struct {
	c          *client.Client
	addr, name string
	id         uint16
}

func openGoTopic(ctx context.Context, addr, name string, partitions uint16) (*goTopic, error) {
	c, err := client.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	t := &goTopic{c: c, addr: addr, name: name}
	topic, err := c.Declare(ctx, name, client.DeclareOptions{Partitions: partitions})
	if err != nil {
		t.close()
		return nil, err
	}
	t.id = topic.ID
	return t, nil
}

// close also closes the topic's producers and consumers. Their errors have shown while they ran.
func (t *goTopic) close() { _ = t.c.Close() }

// goSender publishes consecutive pieces of data, starting over at its end.
type goSender struct {
	ctx       context.Context
	p         *client.Producer
	data      []byte
	size, off int
	completed atomic.Uint64
	// key, if set, appends the key of the nth message of a run.
	key func(dst []byte, n uint64) []byte

	mu      sync.Mutex
	latency *hdrhistogram.Histogram
	err     error
}

func (t *goTopic) sender(ctx context.Context, data []byte, size int, codec client.Compression) (*goSender, error) {
	p, err := t.c.NewProducer(ctx, t.name, client.ProducerOptions{Compression: codec, BatchWindow: maxWindow})
	if err != nil {
		return nil, err
	}
	return &goSender{ctx: ctx, p: p, data: data, size: size, latency: newHist()}, nil
}

func (g *goSender) Completed() uint64                { return g.completed.Load() }
func (g *goSender) Latency() *hdrhistogram.Histogram { return g.latency }
func (g *goSender) Retries() uint64                  { return 0 }
func (g *goSender) Close() error                     { return g.p.Close(g.ctx) }

// Run implements sender.
func (g *goSender) Run(count uint64, more func() bool) error {
	done := func(_ client.Result, err error) {
		if err == nil {
			g.completed.Add(1)
		} else {
			g.mu.Lock()
			g.err = err
			g.mu.Unlock()
		}
	}
	var key []byte
	for i := uint64(0); count == 0 || i < count; i++ {
		callback := done
		if i%sendChunk == 0 {
			if g.failure() != nil || more != nil && !more() {
				break
			}
			callback = g.timed(done)
		}
		if g.off += g.size; g.off+g.size > len(g.data) {
			g.off = 0
		}
		if g.key != nil {
			key = g.key(key[:0], i)
		}
		if err := g.p.SendFunc(g.ctx, client.Record{Key: key, Value: g.data[g.off : g.off+g.size]}, callback); err != nil {
			return err
		}
	}
	if err := g.p.Flush(g.ctx); err != nil {
		return err
	}
	return g.failure()
}

// timed returns a callback that records the time since now and then calls done.
func (g *goSender) timed(done func(client.Result, error)) func(client.Result, error) {
	began := now()
	return func(res client.Result, err error) {
		g.mu.Lock()
		record(g.latency, now()-began)
		g.mu.Unlock()
		done(res, err)
	}
}

func (g *goSender) failure() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

// consume reads the topic from its start as the only member of a group and adds each message to received. It returns once finished
// reports true for the member's own count and the acknowledgements are confirmed.
func (t *goTopic) consume(ctx context.Context, group string, cumulative bool, received *atomic.Uint64, finished func(own uint64) bool) error {
	k, err := t.c.NewConsumer(ctx, t.name, group, client.ConsumerOptions{CreditCount: largeCreditCount, CreditBytes: largeCreditBytes, CumulativeAcks: cumulative})
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var own atomic.Uint64
	stuck := make(chan error, 1)
	go func() {
		defer stop()
		stuck <- watch(running, &own, received, finished)
	}()
	err = k.Run(running, func(context.Context, *client.Message) error {
		own.Add(1)
		return nil
	})
	stop()
	return errors.Join(err, <-stuck, k.Close(ctx))
}

// watch adds a consumer's progress to received until finished reports true.
func watch(ctx context.Context, own, received *atomic.Uint64, finished func(uint64) bool) error {
	for seen, since := uint64(0), now(); !finished(seen); {
		time.Sleep(2 * time.Millisecond)
		switch n := own.Load(); {
		case ctx.Err() != nil:
			return ctx.Err()
		case n > seen:
			received.Add(n - seen)
			seen, since = n, now()
		case now()-since > int64(peerSilence):
			return errors.New("the consumer received nothing for " + peerSilence.String())
		}
	}
	return nil
}
