package spreadread

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestConsumer_EveryKindOfGroupCoversAllShares(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 2, 3)
	r.client = r.dial(2) // which holds no share
	r.publish(40, 0, 1)
	for name, opts := range map[string]client.ConsumerOptions{
		"default":    {},
		"concurrent": {Concurrency: 3},
		"keys":       {Concurrency: 3, ParallelKeys: true},
		"cumulative": {CumulativeAcks: true},
		"pull":       {Pull: true},
		"window":     {CreditCount: 1},
		"broadcast":  {Broadcast: true},
		"leaderless": {ContinueWithoutLeader: true},
		"ordered":    {GroupSettings: []byte(`{"ordered":true}`)},
		"shared":     {GroupSettings: []byte(`{"shared":true}`), Concurrency: 2},
	} {
		y := r.tally()
		y.unordered = name == "shared"
		var running atomic.Int32
		k := r.consume(name, opts, func(ctx context.Context, m *client.Message) error {
			defer running.Add(-1)
			if n := int(running.Add(1)); n > max(opts.Concurrency, 1) {
				t.Errorf("%s: %d handlers at once", name, n)
			}
			time.Sleep(50 * time.Microsecond)
			return y.handle(ctx, m)
		})
		r.awaitCount(y, 200)
		if got := k.Partitions(); !slices.Equal(got, []uint16{0, 1, 2, 3, 4}) || k.Topic().Partitions != 5 || k.Shared() != y.unordered {
			t.Errorf("%s: partitions %v of %+v, shared %t", name, got, k.Topic(), k.Shared())
		}
		if !opts.Broadcast {
			r.awaitAcknowledged(name, 200)
		}
		r.ok(k.Close(r.ctx))
	}
}

func TestConsumer_ChannelAcknowledgesInTheRightShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 2)
	r.publish(20, 0, 1)
	k, y, retried := r.consume("g", client.ConsumerOptions{}, nil), r.tally(), 0
	y.unordered = true
	for m := range k.Messages() {
		if m.Sequence == 7 && m.Attempt == 1 {
			retried++
			r.ok(m.Nack(protocol.NackRetryNow))
			continue
		}
		r.ok(m.Progress())
		r.ok(m.AckSync(r.ctx))
		if y.add(m.Partition, m.Sequence, m.Value); y.count() == 60 {
			r.ok(k.Close(r.ctx)) // closes the channel
		}
	}
	if r.awaitAcknowledged("g", 60); retried != 3 {
		t.Errorf("%d messages were retried, want 3", retried)
	}
}

func TestConsumer_SharesTakeTurns(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.publish(2000, 0, 1)
	var handled [2]atomic.Int32
	r.consume("g", client.ConsumerOptions{CreditCount: 4000}, func(_ context.Context, m *client.Message) error {
		handled[m.Partition].Add(1)
		if handled[1-m.Partition].Load() == 0 { // the backlog of one share lasts for over a minute
			time.Sleep(50 * time.Millisecond)
		}
		if m.Sequence == 2000 && handled[1-m.Partition].Load() == 0 {
			t.Errorf("partition %d was drained before the other had a turn", m.Partition)
		}
		return nil
	})
	r.awaitAcknowledged("g", 4000)
}

func TestConsumer_MembersShareTheWholeTopicEvenly(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 5, 1, 6)
	var mu sync.Mutex
	owners := map[uint16]int{}
	var members []*client.Consumer
	for i := range 12 { // more than any share would admit by itself
		members = append(members, r.consume("g", client.ConsumerOptions{
			OnAssign: func(p uint16) {
				mu.Lock()
				defer mu.Unlock()
				owners[p] = i
			},
		}, nil))
	}
	balanced := func() bool {
		mu.Lock()
		defer mu.Unlock()
		for i, k := range members {
			own := k.Partitions()
			if len(own) != 12/len(members) || slices.ContainsFunc(own, func(p uint16) bool { return owners[p] != i }) {
				return false
			}
		}
		return len(owners) == 12
	}
	r.await("each member has one partition", balanced)
	for _, k := range members[4:] {
		r.ok(k.Close(r.ctx))
	}
	members = members[:4]
	r.await("each member has three partitions", balanced)
}

func TestConsumer_OutlivesAReplicaGroup(t *testing.T) { outliveReplicaGroup(t, false) }

// outliveReplicaGroup kills the group that the client has dialed. One member joins before that, and one meanwhile.
func outliveReplicaGroup(t *testing.T, clustered bool) {
	r := newRig(t, harness.GroupsOptions{Clustered: clustered}, 2, 2)
	y, held, release := r.tally(), make(chan struct{}), make(chan struct{})
	var once sync.Once
	first := r.consume("g", client.ConsumerOptions{}, func(ctx context.Context, m *client.Message) error {
		if m.Partition == 0 && m.Sequence == 25 {
			once.Do(func() {
				close(held)
				<-release
			})
		}
		return y.handle(ctx, m)
	})
	r.publish(50, 0, 1)
	<-held
	r.groups[0].Kill()
	close(release)
	r.await("the loss is noticed", func() bool { return slices.Equal(first.Unreachable(), []string{"g0"}) })
	second := r.consume("g", client.ConsumerOptions{}, y.handle, "g0")
	r.publish(50, 1)
	r.await("the other group's messages arrive", func() bool {
		y.mu.Lock()
		defer y.mu.Unlock()
		return y.last[2] == 100 && y.last[3] == 100
	})
	r.refusedBy("g0", func(ctx context.Context) error {
		_, err := r.client.NewConsumer(ctx, topic, "new", client.ConsumerOptions{Start: protocol.StartLatest})
		return err
	})

	r.ok(r.groups[0].Restart(r.ctx))
	r.publish(50, 0)
	r.awaitCount(y, 400)
	r.awaitAcknowledged("g", 400)
	r.await("both members have a partition in each group", func() bool {
		a, b := first.Partitions(), second.Partitions()
		return len(a) == 2 && len(b) == 2 && a[0] < 2 && b[0] < 2
	})
}

func TestConsumer_FollowsGrowthWithTheGroupsSettingsAndMissesNothing(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1)
	r.publish(3, 0)
	latest := client.ConsumerOptions{Start: protocol.StartLatest}
	for _, group := range []string{"running", "stopped"} {
		_, err := r.client.DeclareGroup(r.ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, Shared: true, MaxMembers: 7})
		r.ok(err)
	}
	running, stopped, broadcast, fresh := r.tally(), r.tally(), r.tally(), r.tally()
	running.unordered, stopped.unordered = true, true
	k := r.consume("running", latest, running.handle)
	r.consume("broadcast", client.ConsumerOptions{Start: protocol.StartLatest, Broadcast: true}, broadcast.handle)
	reader, err := r.client.NewReader(r.ctx, topic, client.ReaderOptions{From: client.Latest()})
	r.ok(err)
	defer reader.Close()

	r.grow(2)
	r.publish(5, 1)
	r.consume("stopped", latest, stopped.handle)
	r.consume("fresh", latest, fresh.handle)
	r.publish(1, 0, 1)
	for _, y := range []*tally{running, stopped, broadcast} {
		r.awaitCount(y, 13)
	}
	r.awaitCount(fresh, 3)
	r.read(reader, r.tally(), 13)
	if k.Topic().Partitions != 3 || reader.Topic().Partitions != 3 {
		t.Errorf("after the growth the topic is %+v and %+v", k.Topic(), reader.Topic())
	}
	added, err := r.client.ShareClient(r.route.Shares[1])
	r.ok(err)
	for _, group := range []string{"running", "stopped"} {
		_, err := added.DeclareGroup(r.ctx, topic, group, client.GroupOptions{Shared: true, MaxMembers: 7})
		r.ok(err) // other settings would be a mismatch
	}
}

func TestConsumer_EndsWithItsTopicItsGroupOrItsClient(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	idle := func(context.Context, *client.Message) error { return nil }
	k := r.consume("g", client.ConsumerOptions{}, nil)
	if _, err := r.client.NewConsumer(r.ctx, topic, "g", client.ConsumerOptions{Broadcast: true}); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
		t.Errorf("joining as another kind of group: %v", err)
	}
	_, err := r.client.DeleteGroup(r.ctx, topic, "g")
	r.ok(err)
	if err := k.Run(r.ctx, idle); !errors.Is(err, client.ErrUnknownGroup) {
		t.Errorf("after the group's deletion: %v", err)
	}

	k = r.consume("g", client.ConsumerOptions{}, nil)
	r.ok(r.client.Close())
	if _, open := <-k.Messages(); open || k.Err() != nil {
		t.Errorf("after the client's Close: open %t, %v", open, k.Err())
	}

	r.client = r.dial(0)
	k = r.consume("g", client.ConsumerOptions{}, nil)
	r.ok(r.groups.Delete(r.ctx, r.route))
	if err := k.Run(r.ctx, idle); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("after the topic's deletion: %v", err)
	}
}

func TestConsumer_CloseCancelsAHandlerThatOutlastsIt(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.publish(1, 1)
	begun, cancelled := make(chan struct{}), make(chan struct{})
	k := r.consume("g", client.ConsumerOptions{}, func(ctx context.Context, _ *client.Message) error {
		close(begun)
		<-ctx.Done()
		close(cancelled)
		return nil
	})
	<-begun
	ctx, cancel := context.WithTimeout(r.ctx, 50*time.Millisecond)
	defer cancel()
	if err := k.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Close: %v", err)
	}
	<-cancelled
	y := r.tally()
	r.consume("g", client.ConsumerOptions{}, y.handle)
	r.awaitCount(y, 1) // what the handler returned did not count
}
