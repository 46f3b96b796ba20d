package messages

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/benchtarget"
)

// benchReceiver is the consumer of bench --consume.
type benchReceiver struct {
	run *rateRun
	// next has, by partition, the lowest message number that is not a repeated delivery.
	next map[int]uint64
	// ready signals the first message, which is empty. ended is closed when err is set.
	ready, ended chan struct{}
	err          error
	cancel       context.CancelFunc
}

// startBenchReceiver returns once a first message has gone all the way, so that setting up is not timed.
func startBenchReceiver(ctx context.Context, t benchtarget.Target, p benchtarget.Producer, o *benchOptions,
) (*benchReceiver, error) {
	running, cancel := context.WithCancel(ctx)
	b := &benchReceiver{run: newRateRun(o, "deliver"), next: map[int]uint64{}, ready: make(chan struct{}, 1),
		ended: make(chan struct{}), cancel: cancel}
	joined := make(chan struct{})
	go func() {
		defer close(b.ended)
		err := t.Consume(running, benchtarget.Handler{Joined: func() { close(joined) }, Receive: b.receive})
		b.err = cmp.Or(err, running.Err(), errors.New("the consumer ended"))
	}()
	err := b.await(ctx, joined)
	if err == nil {
		err = b.passFirstMessage(ctx, p)
	}
	if err != nil {
		b.stop()
		return nil, err
	}
	return b, nil
}

func (b *benchReceiver) passFirstMessage(ctx context.Context, p benchtarget.Producer) error {
	ctx, cancel := context.WithTimeout(ctx, benchGrace)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	if err := p.SendFunc(ctx, client.Record{}, cancelOnError(fail)); err != nil {
		return err
	}
	if err := b.await(ctx, b.ready); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return p.Flush(ctx)
}

func (b *benchReceiver) begin(start time.Time) {
	b.run.mu.Lock()
	defer b.run.mu.Unlock()
	b.run.start = start
}

func (b *benchReceiver) receive(partition int, value []byte) {
	if len(value) < benchNumberBytes {
		select {
		case b.ready <- struct{}{}:
		default:
		}
	} else if n := binary.BigEndian.Uint64(value); n >= b.next[partition] {
		b.next[partition] = n + 1
		b.run.record(client.Result{Tag: n}, nil)
	}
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
