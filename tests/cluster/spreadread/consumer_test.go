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
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

func TestConsumer_EveryKindOfGroupCoversAllShares(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 2, 3)
	r.Client = r.Dial(2) // which holds no share
	r.Publish(40, 0, 1)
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
		y := r.Tally()
		y.Unordered = name == "shared"
		var running atomic.Int32
		k := r.Consume(name, opts, func(ctx context.Context, m *client.Message) error {
			defer running.Add(-1)
			if n := int(running.Add(1)); n > max(opts.Concurrency, 1) {
				t.Errorf("%s: %d handlers at once", name, n)
			}
			time.Sleep(50 * time.Microsecond)
			return y.Handle(ctx, m)
		})
		r.AwaitCount(y, 200)
		if got := k.Partitions(); !slices.Equal(got, []uint16{0, 1, 2, 3, 4}) || k.Topic().Partitions != 5 || k.Shared() != y.Unordered {
			t.Errorf("%s: partitions %v of %+v, shared %t", name, got, k.Topic(), k.Shared())
		}
		if !opts.Broadcast {
			r.AwaitAcknowledged(name, 200)
		}
		r.OK(k.Close(r.Ctx))
	}
}

func TestConsumer_ChannelAcknowledgesInTheRightShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 2)
	r.Publish(20, 0, 1)
	k, y, retried := r.Consume("g", client.ConsumerOptions{}, nil), r.Tally(), 0
	y.Unordered = true
	for m := range k.Messages() {
		if m.Sequence == 7 && m.Attempt == 1 {
			retried++
			r.OK(m.Nack(protocol.NackRetryNow))
			continue
		}
		r.OK(m.Progress())
		r.OK(m.AckSync(r.Ctx))
		y.Add(m.Partition, m.Sequence, m.Value)
		if y.Count() == 60 {
			r.OK(k.Close(r.Ctx)) // closes the channel
		}
	}
	r.AwaitAcknowledged("g", 60)
	if retried != 3 {
		t.Errorf("%d messages were retried, want 3", retried)
	}
}

func TestConsumer_SharesTakeTurns(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.Publish(2000, 0, 1)
	var handled [2]atomic.Int32
	r.Consume("g", client.ConsumerOptions{CreditCount: 4000}, func(_ context.Context, m *client.Message) error {
		handled[m.Partition].Add(1)
		if handled[1-m.Partition].Load() == 0 { // the backlog of one share lasts for over a minute
			time.Sleep(50 * time.Millisecond)
		}
		if m.Sequence == 2000 && handled[1-m.Partition].Load() == 0 {
			t.Errorf("partition %d was drained before the other had a turn", m.Partition)
		}
		return nil
	})
	r.AwaitAcknowledged("g", 4000)
}

func TestConsumer_MembersShareTheWholeTopicEvenly(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 5, 1, 6)
	var mu sync.Mutex
	owners := map[uint16]int{}
	var members []*client.Consumer
	for i := range 12 { // more than any share would admit by itself
		members = append(members, r.Consume("g", client.ConsumerOptions{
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
	r.Await("each member has one partition", balanced)
	for _, k := range members[4:] {
		r.OK(k.Close(r.Ctx))
	}
	members = members[:4]
	r.Await("each member has three partitions", balanced)
}

func TestConsumer_OutlivesAReplicaGroup(t *testing.T) { outliveReplicaGroup(t, false) }

// outliveReplicaGroup kills the group that the client has dialed. One member joins before that, and one meanwhile.
func outliveReplicaGroup(t *testing.T, clustered bool) {
	r := newRig(t, harness.GroupsOptions{Clustered: clustered}, 2, 2)
	y, held, release := r.Tally(), make(chan struct{}), make(chan struct{})
	var once sync.Once
	first := r.Consume("g", client.ConsumerOptions{}, func(ctx context.Context, m *client.Message) error {
		if m.Partition == 0 && m.Sequence == 25 {
			once.Do(func() {
				close(held)
				<-release
			})
		}
		return y.Handle(ctx, m)
	})
	r.Publish(50, 0, 1)
	<-held
	r.Groups[0].Kill()
	close(release)
	r.Await("the loss is noticed", func() bool { return slices.Equal(first.Unreachable(), []string{"g0"}) })
	second := r.Consume("g", client.ConsumerOptions{}, y.Handle, "g0")
	r.Publish(50, 1)
	r.Await("the other group's messages arrive", func() bool {
		return y.Last(2) == 100 && y.Last(3) == 100
	})
	r.RefusedBy("g0", func(ctx context.Context) error {
		_, err := r.Client.NewConsumer(ctx, topic, "new", client.ConsumerOptions{Start: protocol.StartLatest})
		return err
	})

	r.OK(r.Groups[0].Restart(r.Ctx))
	r.Publish(50, 0)
	r.AwaitCount(y, 400)
	r.AwaitAcknowledged("g", 400)
	r.Await("both members have a partition in each group", func() bool {
		a, b := first.Partitions(), second.Partitions()
		return len(a) == 2 && len(b) == 2 && a[0] < 2 && b[0] < 2
	})
}

func TestConsumer_FollowsGrowthWithTheGroupsSettingsAndMissesNothing(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1)
	r.Publish(3, 0)
	latest := client.ConsumerOptions{Start: protocol.StartLatest}
	for _, group := range []string{"running", "stopped"} {
		_, err := r.Client.DeclareGroup(r.Ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, Shared: true, MaxMembers: 7})
		r.OK(err)
	}
	running, stopped, broadcast, fresh := r.Tally(), r.Tally(), r.Tally(), r.Tally()
	running.Unordered, stopped.Unordered = true, true
	k := r.Consume("running", latest, running.Handle)
	r.Consume("broadcast", client.ConsumerOptions{Start: protocol.StartLatest, Broadcast: true}, broadcast.Handle)
	reader, err := r.Client.NewReader(r.Ctx, topic, client.ReaderOptions{From: client.Latest()})
	r.OK(err)
	defer reader.Close()

	r.Grow(2)
	r.Publish(5, 1)
	r.Consume("stopped", latest, stopped.Handle)
	r.Consume("fresh", latest, fresh.Handle)
	r.Publish(1, 0, 1)
	for _, y := range []*spreadtest.Tally{running, stopped, broadcast} {
		r.AwaitCount(y, 13)
	}
	r.AwaitCount(fresh, 3)
	r.read(reader, r.Tally(), 13)
	if k.Topic().Partitions != 3 || reader.Topic().Partitions != 3 {
		t.Errorf("after the growth the topic is %+v and %+v", k.Topic(), reader.Topic())
	}
	added, err := r.Client.ShareClient(r.Route.Shares[1])
	r.OK(err)
	for _, group := range []string{"running", "stopped"} {
		_, err := added.DeclareGroup(r.Ctx, topic, group, client.GroupOptions{Shared: true, MaxMembers: 7})
		r.OK(err) // other settings would be a mismatch
	}
}

func TestConsumer_EndsWithItsTopicItsGroupOrItsClient(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	idle := func(context.Context, *client.Message) error { return nil }
	k := r.Consume("g", client.ConsumerOptions{}, nil)
	if _, err := r.Client.NewConsumer(r.Ctx, topic, "g", client.ConsumerOptions{Broadcast: true}); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
		t.Errorf("joining as another kind of group: %v", err)
	}
	_, err := r.Client.DeleteGroup(r.Ctx, topic, "g")
	r.OK(err)
	if err := k.Run(r.Ctx, idle); !errors.Is(err, client.ErrUnknownGroup) {
		t.Errorf("after the group's deletion: %v", err)
	}

	k = r.Consume("g", client.ConsumerOptions{}, nil)
	r.OK(r.Client.Close())
	if _, open := <-k.Messages(); open || k.Err() != nil {
		t.Errorf("after the client's Close: open %t, %v", open, k.Err())
	}

	r.Client = r.Dial(0)
	k = r.Consume("g", client.ConsumerOptions{}, nil)
	r.OK(r.Groups.Delete(r.Ctx, r.Route))
	if err := k.Run(r.Ctx, idle); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("after the topic's deletion: %v", err)
	}
}

func TestConsumer_CloseCancelsAHandlerThatOutlastsIt(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.Publish(1, 1)
	begun, cancelled := make(chan struct{}), make(chan struct{})
	k := r.Consume("g", client.ConsumerOptions{}, func(ctx context.Context, _ *client.Message) error {
		close(begun)
		<-ctx.Done()
		close(cancelled)
		return nil
	})
	<-begun
	ctx, cancel := context.WithTimeout(r.Ctx, 50*time.Millisecond)
	defer cancel()
	if err := k.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Close: %v", err)
	}
	<-cancelled
	y := r.Tally()
	r.Consume("g", client.ConsumerOptions{}, y.Handle)
	r.AwaitCount(y, 1) // what the handler returned did not count
}
