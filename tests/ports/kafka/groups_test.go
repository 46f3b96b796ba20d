package kafka

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestGroups_EveryVersionServesAGroupsLife(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	for v := range int16(10) {
		t.Run(fmt.Sprint("v", v), func(t *testing.T) {
			t.Parallel()
			w, group, offsets := b.dial(t), fmt.Sprint("group-", v), min(max(v, 1), 8)
			m := w.lead(v, group, "orders")
			w.code(w.heartbeat(min(v, 4), group, m), nil)
			w.equal(w.fetch(offsets, group, "orders", 1).Offset, int64(-1))
			w.code(w.commit(offsets, group, m, "orders", 1, 42, "note"), nil)
			got, epoch := w.fetch(offsets, group, "orders", 1), int32(-1)
			if v >= 6 {
				epoch = 7
			}
			w.equal([]any{got.ErrorCode, got.Offset, got.LeaderEpoch, *got.Metadata}, []any{int16(0), int64(42), epoch, "note"})
			g := w.describe(min(v, 5), group)
			w.equal([]string{g.State, g.ProtocolType, g.Protocol, g.Members[0].MemberID, g.Members[0].ClientID}, []string{"Stable", "consumer", "range", m.id, "wire"})
			w.equal(slices.Contains(w.list(min(v, 4), "stable"), group), true)
			w.code(w.deleteGroup(min(v, 2), group), kerr.NonEmptyGroup)
			w.code(w.leave(min(v, 5), group, m), nil)
			w.equal(w.describe(min(v, 5), group).State, "Empty")
			w.equal(slices.Contains(w.list(4, "Stable"), group), false)
			w.code(w.deleteGroup(min(v, 2), group), nil)
			w.equal(w.describe(min(v, 5), group).State, "Dead")
			w.equal(w.fetch(offsets, group, "orders", 1).Offset, int64(-1))
		})
	}
}

func TestGroups_RefusalsChangeNothing(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	w := b.dial(t)
	m := w.lead(5, "billing", "orders")
	w.code(w.commit(8, "billing", m, "orders", 0, 5, strings.Repeat("x", 4096)), nil)

	w.code(w.commit(8, "billing", m, "orders", 0, 6, strings.Repeat("x", 4097)), kerr.OffsetMetadataTooLarge)
	w.code(w.commit(8, "billing", outsider, "orders", 0, 6, ""), kerr.UnknownMemberID)
	w.code(w.commit(8, "billing", member{m.id, m.generation + 1}, "orders", 0, 6, ""), kerr.IllegalGeneration)
	w.code(w.commit(8, "billing", m, "absent", 0, 6, ""), kerr.UnknownTopicOrPartition)
	for _, partition := range []int32{-1, 2, 1 << 16} {
		w.code(w.commit(8, "billing", m, "orders", partition, 6, ""), kerr.UnknownTopicOrPartition)
		w.equal(w.fetch(8, "billing", "orders", partition).Offset, int64(-1))
	}
	for _, name := range []string{"", "tab\there", "\xff", strings.Repeat("g", 513)} {
		w.code(w.commit(8, name, outsider, "orders", 0, 6, ""), kerr.InvalidGroupID)
		w.code(w.do(joinRequest(5, name, "")).(*kmsg.JoinGroupResponse).ErrorCode, kerr.InvalidGroupID)
	}
	w.code(w.deleteOffset("billing", "orders", 0), kerr.GroupSubscribedToTopic)
	w.code(w.deleteOffset("absent", "orders", 0), kerr.GroupIDNotFound)
	w.code(w.deleteGroup(2, "absent"), kerr.GroupIDNotFound)

	// A small request cannot ask for a huge response.
	repeated := w.do(&kmsg.OffsetFetchRequest{
		Version: 7, Group: "billing", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: make([]int32, 1000)}},
	}).(*kmsg.OffsetFetchResponse)
	w.equal(len(repeated.Topics[0].Partitions), 1)
	w.equal(repeated.Topics[0].Partitions[0].Offset, int64(5))
	w.equal(w.list(4), []string{"billing"})
}

func TestOffsets_ChangesSurviveRestartsAndEndWithTheirTopic(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 2)
	b.createTopic("refunds", 1)
	w := b.dial(t)
	m := w.lead(5, "billing", "orders")
	w.code(w.commit(8, "billing", m, "orders", 0, 1000, ""), nil)
	w.code(w.commit(8, "billing", m, "orders", 0, 3, ""), nil) // an offset may go back
	w.code(w.commit(8, "billing", m, "refunds", 0, 4, ""), nil)
	w.code(w.commit(8, "audit", outsider, "orders", 1, 5, ""), nil)
	w.code(w.commit(8, "deleted", outsider, "orders", 1, 6, ""), nil)
	w.code(w.deleteOffset("billing", "refunds", 0), nil)
	w.code(w.deleteGroup(2, "deleted"), nil)

	for _, restart := range []func(){func() { b.Restart() }, func() { b.Stop(0); b.Start() }} {
		restart() // from the ledger's records, then from its checkpoint
		w = b.dial(t)
		w.code(w.heartbeat(4, "billing", m), nil)
		w.equal(w.fetch(8, "billing", "orders", 0).Offset, int64(3))
		w.equal(w.fetch(8, "billing", "refunds", 0).Offset, int64(-1))
		w.equal(w.describe(5, "billing").ProtocolType, "consumer")
		w.equal(w.list(4), []string{"audit", "billing"})
	}

	w.code(w.leave(4, "billing", m), nil)
	b.cli("topics", "delete", "orders")
	b.createTopic("orders", 2)
	w.equal(w.fetch(8, "billing", "orders", 0).Offset, int64(-1))
	w.equal(w.list(4, "Empty"), []string{"audit", "billing"}) // as in Kafka, until a later sweep
}

func TestGroups_WaitingJoinDoesNotDelayShutdown(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	w := b.dial(t)
	w.lead(3, "billing", "orders")
	b.dial(t).send(joinRequest(3, "billing", "", "orders"))
	await.Equal(t, "the join waits", "PreparingRebalance", func() string {
		return w.describe(5, "billing").State
	})
	b.Stop(0)
	if log := b.Broker().Log(); strings.Contains(log, "did not close cleanly") {
		t.Errorf("the shutdown waited for the join:\n%s", log)
	}
}

func TestGroups_FollowerAndLoneLeaderNeverReportAMissingOffset(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	cluster := startCluster(t)
	addrs := strings.Split(cluster.KafkaAddrs(), ",")
	leader := cluster.Leader()
	runCLI(ctx, t, cluster.Node(leader), "topics", "create", "orders")
	w, follower := dial(ctx, t, addrs[leader]), dial(ctx, t, addrs[(leader+1)%3])
	await.Equal(t, "the leader coordinates", 0, func() int16 {
		return w.commit(8, "billing", outsider, "orders", 0, 5, "")
	})

	follower.code(follower.fetch(1, "billing", "orders", 0).ErrorCode, kerr.NotCoordinator)
	follower.code(follower.commit(8, "billing", outsider, "orders", 0, 6, ""), kerr.NotCoordinator)
	follower.equal(len(follower.list(4)), 0)

	cluster.Node((leader + 1) % 3).Kill()
	cluster.Node((leader + 2) % 3).Kill()
	for _, code := range []int16{w.commit(8, "billing", outsider, "orders", 0, 7, ""), w.fetch(1, "billing", "orders", 0).ErrorCode} {
		if code != kerr.NotCoordinator.Code && code != kerr.CoordinatorNotAvailable.Code {
			t.Errorf("a leader without a quorum responded with code %d", code)
		}
	}
}

func TestGroups_LagShowsInTheCLIAndInMetrics(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 3)
	b.cli("pub", "orders", "a", "b", "c", "d", "e", "--partition", "0")
	b.cli("pub", "orders", "f", "g", "--partition", "2")
	w := b.dial(t)
	m := w.lead(5, "billing", "orders")
	w.code(w.commit(8, "billing", m, "orders", 0, 2, ""), nil)
	w.code(w.commit(8, "billing", m, "orders", 2, 1, ""), nil)

	host := strings.TrimPrefix(w.describe(5, "billing").Members[0].ClientHost, "/")
	partitions := fmt.Sprintf("orders\t0\t2\t5\t3\t%s\t%s\norders\t1\t-1\t0\t0\t%[1]s\t%s\norders\t2\t1\t2\t1\t\t\n", m.id, host)
	w.equal(b.cli("groups", "describe", "billing"), partitions)
	w.equal(b.cli("groups", "list"), "billing\torders\t4\tkafka:stable\n")

	b.cli("groups", "create", "billing", "--topic", "orders")
	w.equal(b.cli("groups", "list", "--topic", "orders"), "billing\torders\t5\tempty\nbilling\torders\t4\tkafka:stable\n")
	w.equal(b.cli("groups", "describe", "billing"), "")
	w.equal(b.cli("groups", "describe", "billing", "--kafka"), partitions)

	resp, err := http.Get("http://" + b.AdminAddrs() + "/metrics")
	check(t, err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	check(t, err)
	for _, line := range []string{
		`mortarmq_kafka_group_lag{group="billing",topic="orders"} 4`,
		`mortarmq_kafka_group_members{group="billing"} 1`,
		`mortarmq_kafka_group_rebalances_total{group="billing"} 1`,
	} {
		if !strings.Contains(string(metrics), line+"\n") {
			t.Errorf("/metrics lacks %s", line)
		}
	}
}
