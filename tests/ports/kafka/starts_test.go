package kafka

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// lagViews returns what each interface of the leader shows of the Kafka group "hung".
func lagViews(t *testing.T, f *site.Fixture, leader int) string {
	views := string(f.Metrics(leader))
	for _, command := range []string{"groups list", "groups describe hung --json", "topics describe orders"} {
		args := append(strings.Fields(command), "--admin", f.Node(leader).AdminAddr)
		out, _, _ := site.Run(t, "", site.Program(t, "mortarmq"), args...)
		views += out
	}
	for _, route := range []string{"/api/v1/kafka-groups", "/api/v1/kafka-groups/hung"} {
		var body strings.Builder
		if f.Node(leader).Fetch(route, &body) == nil {
			views += body.String()
		}
	}
	return views
}

func awaitLagViews(t *testing.T, f *site.Fixture, leader int, parts ...string) (views string) {
	t.Helper()
	await.Until(t, "every interface shows the lag", func() error {
		views = lagViews(t, f, leader)
		for _, part := range parts {
			if !strings.Contains(views, part) {
				return fmt.Errorf("none has %q", part)
			}
		}
		return nil
	})
	return views
}

func TestStarts_KeepAHungConsumersLagThroughRestartsAndFailovers(t *testing.T) {
	t.Parallel()
	f, ctx := startCluster(t), site.Context(t)
	runCLI(ctx, t, f.Node(f.Leader()), "topics", "create", "orders", "--partitions", "1")
	producer := newClient(t, f.KafkaAddrs())
	for range 10 {
		check(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())
	}
	consumer := newClient(t, f.KafkaAddrs(), kgo.ConsumerGroup("hung"), kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit())
	check(t, consumer.PollFetches(ctx).Err())
	consumer.Close() // as Java's client leaves its group after max.poll.interval.ms
	wantLag := func(leader int) {
		t.Helper()
		awaitLagViews(t, f, leader,
			`mortarmq_kafka_group_lag{group="hung",topic="orders"} 10`+"\n",
			`mortarmq_kafka_group_lag_seconds{group="hung",topic="orders"} `,
			"hung\torders\t10\tkafka:", "group\thung\tkafka:empty\t10\t", `"member_count":0,"lag":10,"lag_ms":`)
	}
	wantLag(f.Leader())

	f.Transfer((f.Leader() + 1) % 3)
	wantLag(f.Leader())
	f.Kill()
	f.Start()
	wantLag(f.Leader())

	offsets, err := kadm.NewClient(newClient(t, f.KafkaAddrs())).FetchOffsets(ctx, "hung")
	if err != nil || len(offsets) != 0 {
		t.Errorf("Kafka's clients see the offsets %v (error %v), want none", offsets, err)
	}

	runCLI(ctx, t, f.Node(f.Leader()), "groups", "delete", "hung", "--kafka")
	f.Transfer((f.Leader() + 1) % 3)
	if views := lagViews(t, f, f.Leader()); strings.Contains(views, "hung") {
		t.Error("the deleted group has returned")
	}
}

func TestStarts_AnUnknownLagIsNotShownAsZero(t *testing.T) {
	t.Parallel()
	f, ctx := site.Start(t, site.Options{Kafka: true}), site.Context(t)
	f.AwaitFeatures()
	runCLI(ctx, t, f.Broker(), "topics", "create", "orders", "--partitions", "1")
	check(t, newClient(t, f.KafkaAddrs()).ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())
	// It gets the partition and never fetches, so the broker cannot tell where it would begin.
	consumer := newClient(t, f.KafkaAddrs(), kgo.ConsumerGroup("hung"), kgo.DisableAutoCommit())
	consumer.PauseFetchTopics("orders")
	consumer.AddConsumeTopics("orders")

	views := awaitLagViews(t, f, 0, "hung\torders\t-1\tkafka:stable", "group\thung\tkafka:stable\t-1\t",
		`"end":1,"lag":-1`, `"member_count":1,"lag":-1`, `"lag":-1}]`)
	if strings.Contains(views, `_lag{group="hung"`) || strings.Contains(views, `_lag_seconds{group="hung"`) {
		t.Error("the metrics have a lag")
	}
}
