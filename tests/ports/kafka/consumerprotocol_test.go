package kafka

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func consumerJoin(group string, topics ...string) *kmsg.ConsumerGroupHeartbeatRequest {
	return &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: 600_000, SubscribedTopicNames: topics,
		Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
}

func (w *wire) beat(req *kmsg.ConsumerGroupHeartbeatRequest) *kmsg.ConsumerGroupHeartbeatResponse {
	return w.do(req).(*kmsg.ConsumerGroupHeartbeatResponse)
}

// awaitConsumers is awaitMembers for the consumer protocol. Its result includes the members' epochs.
func (g *steadyGroup) awaitConsumers(ctx context.Context, n int) (members string) {
	g.t.Helper()
	check(g.t, await.Poll(ctx, "the group is stable", func() error {
		groups, _ := g.admin.DescribeConsumerGroups(ctx, "billing") // empty after an error
		owners := 0
		members = ""
		for _, m := range groups["billing"].Members {
			owners += len(m.Assignment)
			members += fmt.Sprintln(m.MemberID, m.MemberEpoch, m.Assignment)
		}
		if state := groups["billing"].State; state != "Stable" || owners != n {
			return fmt.Errorf("%s with the members %q", state, members)
		}
		return nil
	}))
	return members
}

// consumeWithDefaults runs a franz-go member until the test ends. Losing its partitions fails the test.
func (g *steadyGroup) consumeWithDefaults(ctx context.Context) {
	c := newClient(g.t, g.addrs, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.ServerSideBalancer(),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			if len(lost) > 0 {
				g.fail(fmt.Errorf("franz-go lost %v", lost))
			}
		}))
	var consuming sync.WaitGroup
	g.t.Cleanup(consuming.Wait)
	consuming.Go(func() {
		for ctx.Err() == nil {
			c.PollFetches(ctx)
		}
	})
}

func TestConsumerProtocol_ChangesOfLeaderCauseNoRebalance(t *testing.T) {
	t.Parallel()
	ctx, g := startSteadyGroup(t)
	g.consumeWithDefaults(ctx)
	g.consumeWithDefaults(ctx)
	g.survive(ctx, func() string { return g.awaitConsumers(ctx, 2) }, "transfer", "kill")
	check(t, context.Cause(ctx))
	if n := g.Metrics(g.Leader()).Sum("mortarmq_kafka_group_members", `group="billing"`); n != 2 {
		t.Errorf("the metrics show %v members, want 2", n)
	}
}

func TestConsumerProtocol_RollingChangeInBothDirections(t *testing.T) {
	t.Parallel()
	b, o := startBroker(t, nil), newOwnership(t)
	b.createTopic("orders", 6)
	first, second := o.join(b, "a0"), o.join(b, "b0")
	o.await("a0", 3)
	o.await("b0", 3)
	for i, opts := range [][]kgo.Opt{{kgo.ServerSideBalancer()}, nil} {
		oldB, newA, newB := fmt.Sprint("b", i), fmt.Sprint("a", i+1), fmt.Sprint("b", i+1)
		first.Close()
		first = o.join(b, newA, opts...)
		o.await(newA, 3)
		o.await(oldB, 3)
		b.Restart()
		b.AwaitFeatures()
		await.Until(t, "the old member can still commit", func() error {
			return second.CommitRecords(b.ctx, &kgo.Record{Topic: "orders", Partition: int32(i), LeaderEpoch: -1})
		})
		second.Close()
		second = o.join(b, newB, opts...)
		o.await(newA, 3)
		o.await(newB, 3)
		w := b.dial(t)
		await.Equal(t, "the group has its members' type", []string{"consumer", "classic"}[i], func() string {
			return w.do(&kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse).Groups[0].GroupType
		})
		w.equal(b.committed("billing"), int64(i+1))
	}
}

func TestConsumerProtocol_ARestoreKeepsTheGroupButNotItsMembers(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	for i, flags := range [][]string{nil, {"--final"}} {
		w, m := b.dial(t), consumerJoin("billing", "orders")
		joined := w.beat(m)
		w.equal(joined.Assignment.Topics[0].Partitions, []int32{0, 1})
		m.MemberEpoch = joined.MemberEpoch
		w.code(w.commit(9, "billing", member{m.MemberID, m.MemberEpoch}, "orders", 0, int64(i+1), ""), nil)
		b.move(flags...)
		w = b.dial(t)
		w.code(w.beat(m).ErrorCode, kerr.UnknownMemberID)
		described := w.do(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}})
		w.equal(described.(*kmsg.ConsumerGroupDescribeResponse).Groups[0].State, "Empty")
		w.equal(b.committed("billing"), int64(i+1))
	}
	b.Stop(0)
	dump, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), "dump", b.Nodes[0].DataDir)
	if code != 0 || !strings.Contains(dump, "table=9") {
		t.Errorf("dump must show the groups' table, but ended with status %d:\n%s%s", code, dump, stderr)
	}
}

func TestConsumerProtocol_WithTLSAndGrantsThroughAFollower(t *testing.T) {
	t.Parallel()
	ctx, c := site.Context(t), startSecuredCluster(t)
	follower := (c.Leader() + 1) % harness.ClusterSize
	await.Until(t, "the follower refers members to the coordinator", func() error {
		resp, err := consumerJoin("billing", "orders").RequestWith(ctx, c.at(follower, "reader"))
		if err == nil && resp.ErrorCode != kerr.NotCoordinator.Code {
			return await.Permanent(fmt.Errorf("error code %d", resp.ErrorCode))
		}
		return err
	})
	as := func(user string, opts ...kgo.Opt) *kgo.Client {
		return newClient(t, strings.Split(c.KafkaAddrs(), ",")[follower], append(opts,
			kgo.DialTLSConfig(&tls.Config{RootCAs: c.roots}),
			kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism()))...)
	}
	admin := kadm.NewClient(as("admin"))
	createTopic(ctx, t, admin, "orders", 1)
	check(t, as("admin").ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())
	reader := as("reader", kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("ord.*"), kgo.ConsumeRegex(),
		kgo.ServerSideBalancer())
	check(t, reader.PollFetches(ctx).Err())
	check(t, reader.CommitUncommittedOffsets(ctx))
	groups, err := admin.DescribeConsumerGroups(ctx, "billing")
	check(t, err)
	if len(groups["billing"].Members) != 1 {
		t.Errorf("described as %+v", groups)
	}
	listed, err := admin.ListGroupsByType(ctx, []string{"consumer"})
	check(t, err)
	if len(listed) != 1 {
		t.Errorf("listed as %+v", listed)
	}
	refused, err := consumerJoin("billing", "orders").RequestWith(ctx, as("admin"))
	check(t, err)
	if refused.ErrorCode != kerr.GroupAuthorizationFailed.Code {
		t.Errorf("a user who may not consume got error code %d", refused.ErrorCode)
	}
	reader.Close()
	_, err = admin.DeleteGroup(ctx, "billing")
	check(t, err)
}
