package kafka

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestSpreadTopic_IsInvalidAndOtherTopicsWork(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	groups := site.Start(t, site.Options{Groups: 2, Kafka: true}).Routes()
	_, err := groups.Spread(ctx, "spread", 2) // the second group has only the route
	check(t, err)
	for _, g := range groups {
		c := newClient(t, g.Broker.KafkaAddr)
		admin := kadm.NewClient(c)
		_, createErr := admin.CreateTopic(ctx, 1, -1, nil, "spread")
		_, deleteErr := admin.DeleteTopic(ctx, "spread")
		produceErr := c.ProduceSync(ctx, &kgo.Record{Topic: "spread"}).FirstErr()
		for what, err := range map[string]error{"create": createErr, "delete": deleteErr, "produce": produceErr} {
			if !errors.Is(err, kerr.InvalidTopicException) {
				t.Errorf("%s in %s: got %v, want INVALID_TOPIC_EXCEPTION", what, g.Name, err)
			}
		}
		w := dial(ctx, t, g.Broker.KafkaAddr)
		w.code(w.createPartitions("spread", 9, false), kerr.InvalidTopicException)
		_, code := w.deleteRecords("spread", 0, -1)
		w.code(code, kerr.InvalidTopicException)
		w.code(w.beat(consumerJoin("billing", "spread")).ErrorCode, kerr.InvalidTopicException)
		_, err = admin.CreateTopic(ctx, 1, -1, nil, "plain")
		check(t, err)
		check(t, c.ProduceSync(ctx, &kgo.Record{Topic: "plain"}).FirstErr())
		everything := consumerJoin("billing")
		everything.SubscribedTopicRegex = new(".*")
		w.equal(len(w.beat(everything).Assignment.Topics), 1)
		topics, err := kadm.NewClient(newClient(t, g.Broker.KafkaAddr)).ListTopics(ctx)
		check(t, err)
		if !slices.Equal(topics.Names(), []string{"plain"}) {
			t.Errorf("%s lists %v", g.Name, topics.Names())
		}
	}
}
