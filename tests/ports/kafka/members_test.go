package kafka

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// steadyGroup is a cluster on which the topic orders gets messages all the time, for the group billing to consume.
type steadyGroup struct {
	*site.Fixture
	failover
	admin *kadm.Client
}

func startSteadyGroup(t *testing.T) (context.Context, *steadyGroup) {
	t.Helper()
	ctx, fail := failable(t)
	g := &steadyGroup{Fixture: startCluster(t)}
	g.t, g.addrs, g.fail = t, g.KafkaAddrs(), fail
	g.admin = kadm.NewClient(g.client())
	_, err := g.admin.CreateTopic(ctx, failoverPartitions, -1, nil, "orders")
	check(t, err)
	var producing sync.WaitGroup
	producer := g.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	producing.Go(func() { g.produce(ctx, producer, ctx.Done()) })
	t.Cleanup(producing.Wait)
	return ctx, g
}

// awaitCommits waits until the group has committed, in every partition, a message that was published after the call.
func (g *steadyGroup) awaitCommits(ctx context.Context, when string) {
	g.t.Helper()
	before := g.now().acknowledged
	check(g.t, await.Poll(ctx, "the group commits "+when, func() error {
		var committed counts
		offsets, _ := g.admin.FetchOffsets(ctx, "billing") // empty after an error
		offsets.Each(func(o kadm.OffsetResponse) { committed[o.Partition] = o.At })
		if !committed.allAbove(before) {
			return fmt.Errorf("committed %v, want more than %v", committed, before)
		}
		return nil
	}))
}

// awaitMembers waits until n members have partitions, and returns their ids and assignments.
func (g *steadyGroup) awaitMembers(ctx context.Context, n int) (members string) {
	g.t.Helper()
	check(g.t, await.Poll(ctx, "the group is stable", func() error {
		groups, _ := g.admin.DescribeGroups(ctx, "billing") // empty after an error
		owners, assigned := 0, 0
		members = ""
		for _, m := range groups["billing"].Members {
			if a, ok := m.Assigned.AsConsumer(); ok && len(a.Topics) > 0 {
				owners, assigned = owners+1, assigned+len(a.Topics[0].Partitions)
				members += fmt.Sprintln(m.MemberID, a.Topics[0].Partitions)
			}
		}
		if state := groups["billing"].State; state != "Stable" || owners != n || assigned != failoverPartitions {
			return fmt.Errorf("%s with the members %q", state, members)
		}
		return nil
	}))
	return members
}

// changeLeaders transfers the leadership twice and kills the leader twice. The n members must stay as they are.
func (g *steadyGroup) changeLeaders(ctx context.Context, n int) {
	g.t.Helper()
	g.survive(ctx, func() string { return g.awaitMembers(ctx, n) }, "transfer", "kill", "kill", "transfer")
}

// survive requires that the group keeps committing, with the same description, after each "transfer" or "kill".
func (g *steadyGroup) survive(ctx context.Context, describe func() string, changes ...string) {
	g.t.Helper()
	members := describe()
	for _, change := range changes {
		leader := g.Leader()
		next := (leader + 1) % harness.ClusterSize
		if change == "transfer" {
			g.Transfer(next)
		} else {
			g.Node(leader).Kill()
			g.Leader(next, (next+1)%harness.ClusterSize)
			g.Launch(leader)
		}
		g.AwaitHealthy()
		g.awaitCommits(ctx, "after a "+change)
		if now := describe(); now != members {
			g.t.Fatalf("after a %s the members are\n%sbut they were\n%s", change, now, members)
		}
	}
}

func TestMembers_ChangesOfLeaderCauseNoRebalanceAndFailNoCommit(t *testing.T) {
	t.Parallel()
	ctx, g := startSteadyGroup(t)
	var consuming sync.WaitGroup
	defer consuming.Wait()
	defer g.fail(nil)
	var steady atomic.Bool
	disturbed := func(what any) {
		if steady.Load() {
			g.fail(fmt.Errorf("a member was disturbed: %v", what))
		}
	}
	revoked := func(context.Context, *kgo.Client, map[string][]int32) { disturbed("it lost its partitions") }
	for _, opts := range [][]kgo.Opt{nil, nil, {kgo.InstanceID("static")}} {
		c := g.client(append(opts, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(),
			kgo.Balancers(kgo.RangeBalancer()), kgo.OnPartitionsRevoked(revoked), kgo.OnPartitionsLost(revoked),
			kgo.HeartbeatInterval(200*time.Millisecond), kgo.SessionTimeout(await.Limit))...)
		consuming.Go(func() {
			for ctx.Err() == nil {
				counts := steady.Load() // a commit of the first generations may fail late
				if err := c.CommitRecords(ctx, c.PollFetches(ctx).Records()...); err != nil && counts {
					disturbed(err)
				}
			}
		})
	}
	g.awaitMembers(ctx, 3)
	g.awaitCommits(ctx, "at first")
	steady.Store(true)
	g.changeLeaders(ctx, 3)
	check(t, context.Cause(ctx))
}

func TestMembers_ThoseWhoLeftStayGoneAfterARestart(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	w := b.dial(t)
	stays, leaves := w.lead(5, "billing", "orders"), w.lead(5, "audit", "orders")
	w.code(w.leave(4, "audit", leaves), nil)
	described := w.describe(5, "billing")

	b.Restart()
	w = b.dial(t)
	w.equal(w.describe(5, "billing"), described)
	w.code(w.heartbeat(4, "audit", leaves), kerr.UnknownMemberID)
	w.code(w.commit(8, "billing", outsider, "orders", 0, 1, ""), kerr.UnknownMemberID)
	w.code(w.commit(8, "billing", member{stays.id, stays.generation - 1}, "orders", 0, 1, ""), kerr.IllegalGeneration)
	w.code(w.commit(8, "billing", stays, "orders", 0, 1, ""), nil)
	w.code(w.deleteOffset("billing", "orders", 0), kerr.GroupSubscribedToTopic)
	w.code(w.deleteGroup(2, "billing"), kerr.NonEmptyGroup)

	joined := w.do(joinRequest(5, "billing", stays.id, "orders")).(*kmsg.JoinGroupResponse)
	w.equal(joined.Generation, stays.generation+1)
}

func TestMembers_AStaticMembersOldProcessStaysFencedAfterARestart(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	w := b.dial(t)
	instance := new("static")
	join := func() member {
		req := joinRequest(5, "billing", "", "orders")
		req.InstanceID = instance
		joined := w.do(req).(*kmsg.JoinGroupResponse)
		w.code(joined.ErrorCode, nil)
		return member{joined.MemberID, joined.Generation}
	}
	heartbeat := func(m member) int16 {
		return w.do(&kmsg.HeartbeatRequest{
			Version: 4, Group: "billing", MemberID: m.id, Generation: m.generation, InstanceID: instance,
		}).(*kmsg.HeartbeatResponse).ErrorCode
	}
	old := join()
	w.code(w.do(&kmsg.SyncGroupRequest{
		Version: 3, Group: "billing", MemberID: old.id, Generation: old.generation, InstanceID: instance,
	}).(*kmsg.SyncGroupResponse).ErrorCode, nil)
	current := join()

	b.Restart()
	w = b.dial(t)
	w.code(heartbeat(old), kerr.FencedInstanceID)
	w.code(heartbeat(current), nil)
}

// A backup may lack messages that the members have read, so they must look up their offsets again.
func TestMembers_DoNotContinueInARestoredBackup(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	m := b.dial(t).lead(5, "billing", "orders")
	b.move()
	w := b.dial(t)
	w.code(w.heartbeat(4, "billing", m), kerr.UnknownMemberID)
}
