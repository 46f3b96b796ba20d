package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// backlog creates the topic t with the keys "1" to count, and the group g.
func (r *rig) backlog(count int, settings string) {
	r.createTopic("t", 1)
	_, err := r.c.DeclareGroup(r.ctx, "t", "g", client.GroupOptions{Settings: []byte(settings)})
	r.ok(err)
	p, err := r.c.NewProducer(r.ctx, "t", client.ProducerOptions{})
	r.ok(err)
	records := make([]client.Record, count)
	for i := range records {
		records[i].Key = fmt.Append(nil, i+1)
	}
	for part := range slices.Chunk(records, 128) {
		_, err = p.SendBatch(r.ctx, part)
		r.ok(err)
	}
}

var errCrash = errors.New("the worker crashes")

// drain runs batch workers, one after another, until g has finished. For errCrash, a worker loses its connections.
func (r *rig) drain(handle func(*client.Batch) error) {
	ctx, cancel := context.WithCancel(r.ctx)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	working.Go(func() {
		for ctx.Err() == nil {
			if err := work(ctx, r.addr, handle); err != nil && ctx.Err() == nil {
				r.Error(err)
				return
			}
		}
	})
	await.True(r, "the group has finished", func() bool {
		moves, err := r.c.ResetGroup(r.ctx, "t", "g", client.Latest(), client.ResetOptions{DryRun: true, Force: true})
		return err == nil && moves[0].From == moves[0].To
	})
}

func work(ctx context.Context, addr string, handle func(*client.Batch) error) error {
	alive, crash := context.WithCancel(ctx)
	defer crash()
	var open sync.WaitGroup
	c, err := client.Dial(ctx, addr, client.WithLogger(nil),
		client.WithDialer(func(_ context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(alive, network, addr)
			if err == nil {
				open.Go(func() { <-alive.Done(); conn.Close() })
			}
			return conn, err
		}))
	if err != nil {
		return err
	}
	defer c.Close()
	k, err := c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{SharedCreditCount: 64})
	if err != nil {
		return err
	}
	return k.RunBatch(alive, func(_ context.Context, b *client.Batch) error {
		err := handle(b)
		if errors.Is(err, errCrash) {
			crash()
			open.Wait()
		}
		return err
	})
}

func TestRunBatch_RetriesInBatchesAfterACrash(t *testing.T) {
	r := start(t, nil)
	r.backlog(30_000, `{"retry":[10]}`)
	calls, retried, retryCalls := 0, 0, 0
	r.drain(func(b *client.Batch) error {
		time.Sleep(20 * time.Millisecond)
		n := len(slices.DeleteFunc(b.Messages, func(m client.BatchMessage) bool { return m.Attempt == 1 }))
		retried, retryCalls = retried+n, retryCalls+min(n, 1)
		if calls++; calls == 10 {
			return errCrash
		}
		return nil
	})
	if retried == 0 || retryCalls > retried/4 {
		t.Errorf("%d retried messages took %d calls", retried, retryCalls)
	}
}

func TestRunBatch_DeadLettersABadMessageAlone(t *testing.T) {
	for _, failure := range []error{errCrash, client.ErrReject} {
		for _, settings := range []string{`{"retry":[10]}`, `{"retry":[10],"shared":true,"max_attempts":4}`} {
			t.Run(fmt.Sprint(failure, settings), func(t *testing.T) {
				r := start(t, map[string]any{"delivery_max_attempts": 3})
				r.backlog(200, settings)
				r.drain(func(b *client.Batch) error {
					time.Sleep(time.Millisecond) // so that retries gather
					if slices.ContainsFunc(b.Messages, func(m client.BatchMessage) bool { return m.Sequence == 50 }) {
						return failure
					}
					return nil
				})
				r.wantKeys("g", admin.Filter{}, "50")
			})
		}
	}
}

func TestRunBatch_RetriesASingleFailureApartFromNewMessages(t *testing.T) {
	r := start(t, nil)
	r.backlog(3000, `{"retry":[10],"shared":true}`)
	retried := 0
	r.drain(func(b *client.Batch) error {
		time.Sleep(5 * time.Millisecond) // so that retries arrive among new messages
		for _, m := range b.Messages {
			switch {
			case m.Sequence%200 != 0: // a batch has at most 64 messages, so at most one of them fails
			case m.Attempt == 1:
				m.Fail(errors.New("not yet"))
			case len(b.Messages) > 1:
				t.Errorf("message %d was retried in a batch of %d", m.Sequence, len(b.Messages))
			default:
				retried++
			}
		}
		return nil
	})
	if retried != 15 {
		t.Errorf("%d messages were retried alone, want 15", retried)
	}
}
