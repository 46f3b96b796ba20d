package kafka

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// ownership records which member believes that it owns each partition.
type ownership struct {
	t       *testing.T
	mu      sync.Mutex
	owner   map[int32]string
	revoked map[string]int
}

func newOwnership(t *testing.T) *ownership {
	return &ownership{t: t, owner: map[int32]string{}, revoked: map[string]int{}}
}

func (o *ownership) join(b *broker, name string, opts ...kgo.Opt) *kgo.Client {
	assigned := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, p := range topics["orders"] {
			if other := o.owner[p]; other != "" {
				o.t.Errorf("%s was assigned partition %d while %s owned it", name, p, other)
			}
			o.owner[p] = name
		}
	}
	revoked := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, p := range topics["orders"] {
			delete(o.owner, p)
			o.revoked[name]++
		}
	}
	return newClient(o.t, b.addr, append(opts, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.OnPartitionsAssigned(assigned), kgo.OnPartitionsRevoked(revoked), kgo.OnPartitionsLost(revoked))...)
}

// await waits until a member owns n partitions, and returns how many it has given up.
func (o *ownership) await(name string, n int) (revoked int) {
	o.t.Helper()
	await.Equal(o.t, name+" has its share of the partitions", n, func() int {
		o.mu.Lock()
		defer o.mu.Unlock()
		owned := 0
		for _, owner := range o.owner {
			if owner == name {
				owned++
			}
		}
		revoked = o.revoked[name]
		return owned
	})
	return revoked
}

func TestRebalance_MovesPartitionsWithoutOverlap(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		balancer kgo.GroupBalancer
		revoked  int
	}{"eager": {kgo.RangeBalancer(), 6}, "cooperative": {kgo.CooperativeStickyBalancer(), 3}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, o := startBroker(t, nil), newOwnership(t)
			b.createTopic("orders", 6)
			o.join(b, "first", kgo.Balancers(c.balancer))
			o.await("first", 6)
			second := o.join(b, "second", kgo.Balancers(c.balancer))
			o.await("second", 3)
			if revoked := o.await("first", 3); revoked != c.revoked {
				t.Errorf("the first member gave up %d partitions, want %d", revoked, c.revoked)
			}
			second.Close()
			o.await("first", 6)
		})
	}
}

func TestRebalance_StaticMemberRestartsWithoutOne(t *testing.T) {
	t.Parallel()
	b, o := startBroker(t, nil), newOwnership(t)
	b.createTopic("orders", 6)
	join := func(name string) *kgo.Client {
		return o.join(b, name, kgo.InstanceID(name), kgo.Balancers(kgo.RangeBalancer()),
			kgo.SessionTimeout(5*await.Limit)) // expiry must not end any wait below
	}
	join("first")
	o.await("first", 6)
	second := join("second")
	o.await("second", 3)
	before := o.await("first", 3)

	second.Close()
	second = join("second")
	o.await("second", 3)
	if after := o.await("first", 3); after != before {
		t.Errorf("the restart took %d partitions from the other member", after-before)
	}

	second.Close()
	left, err := kadm.NewClient(newClient(t, b.addr)).LeaveGroup(b.ctx, kadm.LeaveGroup("billing").InstanceIDs("second"))
	check(t, err)
	check(t, left.Error())
	o.await("first", 6)
}
