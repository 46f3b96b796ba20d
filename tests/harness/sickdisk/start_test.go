package sickdisk

import (
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A new broker must commit its feature level before it can create Kafka topics. The slow disk prolongs that.
func TestBroker_CreatesKafkaTopicsAsSoonAsItIsHealthy(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	f := site.Prepare(t, site.Options{Mortard: mortard, Kafka: true, Config: site.Config{"shards": 1}})
	must(t, os.Symlink(d.Dir(), f.Nodes[0].DataDir))
	t.Cleanup(func() { must(t, d.Heal()) })
	must(t, d.Slow(100*time.Millisecond))
	kafka, err := kgo.NewClient(kgo.SeedBrokers(f.Start().KafkaAddrs()))
	must(t, err)
	defer kafka.Close()

	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: -1}}
	response, err := request.RequestWith(site.Context(t), kafka.SeedBrokers()[0]) // which does not retry
	must(t, err)
	if code := response.Topics[0].ErrorCode; code != 0 {
		t.Errorf("CreateTopics got the error code %d", code)
	}
}
