package groups

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// publishTagged publishes n messages in batches, with the tags t0, t1 and t2 in turn.
func (s *stage) publishTagged(n int) {
	s.t.Helper()
	for i := range n {
		s.p.SendAsync(site.Context(s.t), client.Record{Value: fmt.Append(nil, i),
			Properties: client.Properties{Tag: fmt.Sprint("t", i%3)}})
	}
	s.must(s.p.Flush(site.Context(s.t)))
}

func (s *stage) state() *harness.GroupState {
	s.t.Helper()
	g, err := s.d.GroupState(topic, group)
	s.must(err)
	return g
}

// tally counts how often each value was handled.
type tally struct {
	mu   sync.Mutex
	seen map[string]int
}

func (t *tally) handle(_ context.Context, m *client.Message) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.seen == nil {
		t.seen = map[string]int{}
	}
	t.seen[string(m.Value)]++
	return nil
}

func (t *tally) counts() (distinct, total int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.seen {
		total += n
	}
	return len(t.seen), total
}

func TestShared_EveryHandlerWorksAndNobodyHoards(t *testing.T) {
	t.Parallel()
	const workers, concurrency, jobs = 25, 2, 500
	s := newStage(t, 2, `{"shared":true}`)
	s.publishTagged(jobs)
	var running atomic.Int64
	var handled tally
	finish, c := make(chan struct{}), s.dial()
	for i := range workers {
		opts := client.ConsumerOptions{Concurrency: concurrency, Pull: i%3 == 0, CumulativeAcks: i%3 == 1, ParallelKeys: i%3 == 2}
		s.consume(c, opts, func(ctx context.Context, m *client.Message) error {
			running.Add(1)
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return handled.handle(ctx, m)
		})
	}
	await.True(s.t, "every handler has a job", func() bool { return running.Load() == workers*concurrency })
	if g := s.state(); g.InFlight != workers*concurrency || g.State != "stable" {
		t.Errorf("%d messages are in flight for %d handlers; the group is %s", g.InFlight, workers*concurrency, g.State)
	}
	close(finish)
	await.True(s.t, "all jobs are acknowledged", func() bool { return s.state().Acknowledged == jobs })
	if distinct, total := handled.counts(); distinct != jobs || total != jobs {
		t.Errorf("%d jobs were handled in %d calls", distinct, total)
	}
}

func TestShared_RefusalsSayWhatToDo(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, `{"shared":true,"max_members":1}`)
	old, err := harness.Dial(s.addr, "")
	s.must(err)
	defer old.Close()
	_, err = old.Subscribe(&protocol.Sub{Group: []byte(group), TopicID: s.p.Topic().ID, Partition: protocol.AnyPartition})
	if !errors.Is(err, protocol.CodeSharedGroup) || !strings.Contains(err.Error(), "upgrade the client") {
		t.Errorf("a version 1 SUB: %v", err)
	}
	for _, patch := range []string{`{"shared":false}`, `{"ordered":true}`} {
		if err := s.c.UpdateGroup(site.Context(t), topic, group,
			[]byte(patch)); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
			t.Errorf("update with %s: %v", patch, err)
		}
	}
	if err := s.c.SetGroup(site.Context(t), topic, group,
		[]byte(`{"ordered":true}`)); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
		t.Errorf("making a shared group ordered: %v", err)
	}

	var handled tally
	s.consume(s.c, client.ConsumerOptions{}, handled.handle)
	if _, err := s.c.NewConsumer(site.Context(t), topic, group,
		client.ConsumerOptions{}); !errors.Is(err, client.ErrGroupMemberLimit) {
		t.Errorf("a member beyond max_members: %v", err)
	}
	s.must(s.c.UpdateGroup(site.Context(t), topic, group, []byte(`{"max_members":2}`)))
	s.consume(s.c, client.ConsumerOptions{}, handled.handle)
}

func TestBroadcast_TakesAThousandMembers(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, `{"broadcast":true}`)
	conn, err := harness.Dial(s.addr, "")
	s.must(err)
	defer conn.Close()
	sub := &protocol.Sub{Group: []byte(group), TopicID: s.p.Topic().ID, Partition: protocol.AnyPartition, Flags: protocol.SubFlagBroadcast | protocol.SubFlagStream}
	const members = 1000
	var frames []byte
	for range members + 1 {
		frames = sub.AppendFrame(frames)
	}
	s.publish(0)
	s.must(conn.Send(frames))
	served, refused := map[uint16]bool{}, 0
	for len(served) < members || refused == 0 {
		f, err := conn.Next()
		s.must(err)
		switch f.Op {
		case protocol.OpNotice:
			var n protocol.Notice
			s.must(n.Decode(f.Payload))
			s.must(conn.Send(harness.ConfirmNotice(&n)))
		case protocol.OpMsg:
			var m protocol.Msg
			s.must(m.Decode(f.Payload))
			served[m.SubscriptionID] = true
		case protocol.OpErr:
			if refused++; refused > 1 || !errors.Is(f.Err(), protocol.CodeGroupMemberLimit) {
				t.Fatalf("refusal %d: %v", refused, f.Err())
			}
		default:
		}
	}
}

// filterAndPause checks a shared, filtered group on both sides of a crash, during which it is paused.
func (s *stage) filterAndPause(crash func()) {
	var handled tally
	for range 3 {
		s.consume(s.c, client.ConsumerOptions{SharedCreditCount: 300}, handled.handle)
	}
	s.publishTagged(900)
	await.True(s.t, "the first messages are done", func() bool {
		g := s.state()
		return g.Acknowledged == 600 && g.Skipped == 300
	})
	s.must(s.c.PauseGroup(site.Context(s.t), topic, group))
	s.publishTagged(900)
	crash()
	await.True(s.t, "the members are back", func() bool {
		g, err := s.d.GroupState(topic, group)
		connected := 0
		for i := 0; err == nil && i < len(g.Members); i++ {
			if g.Members[i].Connected {
				connected++
			}
		}
		return connected == 3
	})
	s.publishTagged(3)
	if g := s.state(); g.State != "paused" || g.Acknowledged != 600 || g.Skipped != 300 || g.Waiting != 903 {
		s.t.Errorf("after the crash: %s, %+v", g.State, g.GroupSums)
	}
	s.must(s.c.ResumeGroup(site.Context(s.t), topic, group))
	await.True(s.t, "all messages are done", func() bool { return s.state().Lag == 0 })
	distinct, total := handled.counts()
	if g := s.state(); distinct != 600 || total != 1202 || g.Skipped != 601 || g.Dropped != 0 {
		s.t.Errorf("%d values in %d calls; %+v", distinct, total, g.GroupSums)
	}
}

const sharedAndFiltered = `{"shared":true,"tags":["t0","t1"]}`

func TestFilterAndPause_SurviveAKill(t *testing.T) {
	t.Parallel()
	s := newStage(t, 1, sharedAndFiltered)
	s.filterAndPause(s.restart)
}

func TestFilterAndPause_SurviveAFailover(t *testing.T) {
	t.Parallel()
	s := &stage{broker: startBroker(t, site.Options{Nodes: 3})}
	s.declare(sharedAndFiltered)
	s.filterAndPause(func() {
		s.d.Kill()
		s.d = s.site.Node(s.site.Leader())
	})
}
