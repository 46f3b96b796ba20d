package admin

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

// Unlike most tests, this one does not call AwaitFeatures.
func TestStart_ANewStandaloneBrokerCreatesKafkaTopicsAtOnce(t *testing.T) {
	t.Parallel()
	for range 12 {
		f := site.Start(t, site.Options{Kafka: true})
		kafka, err := kgo.NewClient(kgo.SeedBrokers(f.KafkaAddrs()))
		harness.Check(t, err)
		request := kmsg.NewPtrCreateTopicsRequest()
		request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: -1}}
		response, err := request.RequestWith(site.Context(t), kafka.SeedBrokers()[0]) // which does not retry
		kafka.Close()
		harness.Check(t, err)
		if code := response.Topics[0].ErrorCode; code != 0 {
			t.Fatalf("CreateTopics got the error code %d", code)
		}
		f.Stop(0)
	}
}
