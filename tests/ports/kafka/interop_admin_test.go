//go:build interop

package kafka

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// Each client begins at the surviving follower, and must report the same as the others.
func TestSoakAdminClients_WorkWithOneNodeDead(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	java, err := jvm.Compile(ctx, "testdata/AdminTour.java")
	check(t, err)
	cluster := startCluster(t)
	admin := kadm.NewClient(newClient(t, cluster.KafkaAddrs()))
	_, err = admin.CreateTopic(ctx, 1, -1, nil, "orders")
	check(t, err)
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 0, -1)
	check(t, admin.CommitAllOffsets(ctx, "billing", offsets))

	// The dead node is the one that led, so the survivors have also been through an election.
	dead := cluster.Leader()
	cluster.Node(dead).Kill()
	a, b := (dead+1)%harness.ClusterSize, (dead+2)%harness.ClusterSize
	leader := cluster.Leader(a, b)
	follower := strings.Split(cluster.KafkaAddrs(), ",")[a+b-leader]
	awaitInSync(ctx, t, newClient(t, follower).SeedBrokers()[0], "orders", int32(a), int32(b))

	const want = "brokers 2\ngroup billing\nreplicas 3 in sync 2\nretention 60000\nerror 3\n"
	for client, got := range map[string]string{
		"Java":       output(t, java.Command(ctx, follower, "by-java")),
		"librdkafka": output(t, exec.CommandContext(ctx, python, "testdata/admintour.py", follower, "by-librdkafka")),
		"franz-go":   adminTour(ctx, t, follower, "by-franz-go"),
	} {
		if got != want {
			t.Errorf("%s saw\n%swant\n%s", client, got, want)
		}
	}
}

// adminTour is testdata/AdminTour.java for franz-go.
func adminTour(ctx context.Context, t *testing.T, addr, topic string) string {
	t.Helper()
	admin := kadm.NewClient(newClient(t, addr))
	describe := func() kadm.TopicDetail {
		// A new client has no cached metadata.
		topics, err := kadm.NewClient(newClient(t, addr)).ListTopics(ctx, topic)
		check(t, err)
		return topics[topic]
	}
	brokers, err := admin.ListBrokers(ctx)
	check(t, err)
	groups, err := admin.ListGroups(ctx)
	check(t, err)

	_, err = admin.CreateTopic(ctx, 2, 3, nil, topic)
	check(t, err)
	p := describe().Partitions[0]

	_, err = admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: new("60000")}}, topic)
	check(t, err)
	configs, err := admin.DescribeTopicConfigs(ctx, topic)
	check(t, err)
	var retention string
	for _, c := range configs[0].Configs {
		if c.Key == "retention.ms" {
			retention = c.MaybeValue()
		}
	}

	_, err = admin.DeleteTopic(ctx, topic)
	check(t, err)
	missing, ok := errors.AsType[*kerr.Error](describe().Err)
	if !ok {
		t.Fatal("franz-go still finds the deleted topic")
	}
	return fmt.Sprintf("brokers %d\ngroup %s\nreplicas %d in sync %d\nretention %s\nerror %d\n",
		len(brokers), strings.Join(groups.Groups(), ","), len(p.Replicas), len(p.ISR), retention, missing.Code)
}
