package groups

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// stage is a broker process with a topic of two partitions and a group. Unlike a world it has only the messages that the test publishes.
type stage struct {
	*broker
	c *client.Client
	p *client.Producer
}

func newStage(t *testing.T, shards int, settings string) *stage {
	t.Helper()
	s := &stage{broker: startBroker(t, site.Options{Config: site.Config{"shards": shards}})}
	s.declare(settings)
	return s
}

// declare connects, and creates the topic and the group.
func (s *stage) declare(settings string) {
	t := s.t
	t.Helper()
	s.c = s.dial()
	_, err := s.c.Declare(site.Context(t), topic, client.DeclareOptions{Partitions: 2})
	s.must(err)
	_, err = s.c.DeclareGroup(site.Context(t), topic, group, client.GroupOptions{Settings: []byte(settings)})
	s.must(err)
	s.p, err = s.c.NewProducer(site.Context(t), topic, client.ProducerOptions{})
	s.must(err)
}

func (s *stage) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *stage) publish(partitions ...uint16) {
	s.t.Helper()
	for _, p := range partitions {
		_, err := s.p.Send(site.Context(s.t), client.Record{Key: keyOf(p, 2)})
		s.must(err)
	}
}

func (s *stage) consume(c *client.Client, opts client.ConsumerOptions, h client.Handler) *client.Consumer {
	s.t.Helper()
	k, err := c.NewConsumer(site.Context(s.t), topic, group, opts)
	s.must(err)
	go k.Run(s.t.Context(), h)
	return k
}

func (s *stage) awaitEvent(id logevent.ID) {
	s.t.Helper()
	await.True(s.t, string(id)+" is logged", func() bool { return strings.Contains(s.d.Log(), string(id)) })
}

// rebalance starts a worker whose two jobs run until finish is closed or they are cancelled, then adds a second worker. taken holds the
// first message that the second worker gets.
func (s *stage) rebalance(finish chan struct{}) (first *client.Consumer, taken *atomic.Pointer[client.Message]) {
	var running [2]atomic.Bool
	s.publish(0, 1)
	first = s.consume(s.dial(), client.ConsumerOptions{Concurrency: 2}, func(ctx context.Context, m *client.Message) error {
		running[m.Partition].Store(true)
		defer running[m.Partition].Store(false)
		select {
		case <-finish:
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	await.True(s.t, "both jobs run", func() bool { return running[0].Load() && running[1].Load() })
	s.publish(0, 1)
	taken = new(atomic.Pointer[client.Message])
	s.consume(s.dial(), client.ConsumerOptions{}, func(_ context.Context, m *client.Message) error {
		if running[m.Partition].Load() {
			s.t.Errorf("both workers run a job of partition %d", m.Partition)
		}
		taken.CompareAndSwap(nil, m)
		return nil
	})
	await.True(s.t, "a partition is revoked", func() bool { return len(first.Partitions()) == 1 })
	return first, taken
}

func TestHandover_ALongJobRunsOnce(t *testing.T) {
	t.Parallel()
	s, finish := newStage(t, 1, ""), make(chan struct{})
	s.must(s.c.UpdateGroup(site.Context(t), topic, group, []byte(`{"handover_ms":600000}`)))
	first, taken := s.rebalance(finish)
	time.Sleep(5500 * time.Millisecond) // past the default timeouts of both client and broker
	close(finish)
	await.True(s.t, "the second worker has a job", func() bool { return taken.Load() != nil })
	if m := taken.Load(); m.Sequence != 2 || m.Attempt != 1 || first.Stats() != (client.ConsumerStats{}) {
		t.Errorf("the second worker began with message %d, attempt %d; the first has %+v", m.Sequence, m.Attempt, first.Stats())
	}
}

func TestHandover_AJobPastTheLimitIsCancelledFirst(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, `{"handover_ms":1000}`)
	first, taken := s.rebalance(nil)
	await.True(s.t, "the second worker has a job", func() bool { return taken.Load() != nil })
	if m := taken.Load(); m.Sequence != 1 || m.Attempt != 1 || first.Stats() != (client.ConsumerStats{HandoverTimeouts: 1, HandlersCancelled: 1}) {
		t.Errorf("the second worker began with message %d, attempt %d; the first has %+v", m.Sequence, m.Attempt, first.Stats())
	}
	s.awaitEvent(logevent.HandoverTimedOut)
}

func TestForgottenGroup_IsNamedAndExpires(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, "")
	s.publish(0, 0, 0)
	await.True(s.t, "the group is named", func() bool { // each update triggers a retention check
		s.must(s.c.UpdateTopic(site.Context(t), topic, []byte(`{"retention_ms":1000}`)))
		return strings.Contains(s.d.Log(), string(logevent.RetentionHeld))
	})
	s.must(s.c.UpdateGroup(site.Context(t), topic, group, []byte(`{"idle_expiry_ms":1000}`)))
	s.awaitEvent(logevent.GroupExpired)
	if err := s.c.UpdateGroup(site.Context(t), topic, group, []byte(`{}`)); !errors.Is(err, client.ErrUnknownGroup) {
		t.Errorf("after the expiry: %v", err)
	}
}
