package messages

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// benchReceiver is the consumer of bench --consume.
type benchReceiver struct {
	run *rateRun
	// next has, by partition, the lowest message number that is not a repeated delivery.
	next map[uint16]uint64
	// ready signals the first message, which is empty. ended is closed when err is set.
	ready, ended chan struct{}
	err          error
	cancel       context.CancelFunc
}

// startBenchReceiver returns once a first message has gone all the way, so that setting up is not timed.
func startBenchReceiver(ctx context.Context, c *client.Client, p *client.Producer, o *benchOptions,
) (*benchReceiver, error) {
	k, err := c.NewConsumer(ctx, o.topic, "bench",
		client.ConsumerOptions{CreditCount: subCreditMessages, CreditBytes: subCreditBytes})
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(ctx)
	b := &benchReceiver{run: newRateRun(o, "deliver"), next: map[uint16]uint64{}, ready: make(chan struct{}, 1),
		ended: make(chan struct{}), cancel: cancel}
	go func() {
		defer close(b.ended)
		b.err = cmp.Or(k.Run(running, b.receive), running.Err(), errors.New("the consumer ended"))
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		_ = k.Close(closing) // its topic is about to be deleted
	}()
	starting, cancelStart := context.WithTimeout(ctx, benchGrace)
	defer cancelStart()
	if _, err = p.Send(starting, client.Record{}); err == nil {
		err = b.await(starting, b.ready)
	}
	if err != nil {
		b.stop()
		return nil, err
	}
	return b, nil
}

func (b *benchReceiver) begin(start time.Time) {
	b.run.mu.Lock()
	defer b.run.mu.Unlock()
	b.run.start = start
}

func (b *benchReceiver) receive(_ context.Context, m *client.Message) error {
	if len(m.Value) < benchNumberBytes {
		select {
		case b.ready <- struct{}{}:
		default:
		}
	} else if n := binary.BigEndian.Uint64(m.Value); n >= b.next[m.Partition] {
		b.next[m.Partition] = n + 1
		b.run.record(client.Result{Tag: n}, nil)
	}
	return nil
}

// wait returns when every message has arrived.
func (b *benchReceiver) wait(ctx context.Context) error { return b.await(ctx, b.run.done) }

func (b *benchReceiver) await(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-b.ended:
		return b.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *benchReceiver) stop() {
	b.cancel()
	<-b.ended
}
