package benchtarget

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

type configs = map[string]string

func TestKafkaConditions_SayIfTheBrokerChangedTheReplicas(t *testing.T) {
	for requested, want := range map[int]string{
		0: "topic at mq:9092: 4 partitions, 1 replica, min.insync.replicas=1",
		1: "topic at mq:9092: 4 partitions, 1 replica, min.insync.replicas=1",
		3: "topic at mq:9092: 4 partitions, 1 replica instead of the requested 3, min.insync.replicas=1",
	} {
		c := confirmed{partitions: 4, replicas: 1, configs: configs{"min.insync.replicas": "1"}}
		if got := c.describe("mq:9092", Topic{Partitions: 4, Replicas: requested})[0]; got != want {
			t.Errorf("%d replicas requested: got %q, want %q", requested, got, want)
		}
	}
}

func TestKafkaAdvice_NamesTheSettingAtFault(t *testing.T) {
	for _, c := range []struct {
		err             error
		size            int
		reported, given configs
		batchBytes      int
		want            string
	}{
		{kerr.MessageTooLarge, 8192, configs{"max.message.bytes": "4096"}, nil, 8288, "max.message.bytes is 4096"},
		{kerr.RecordListTooLarge, 8192, configs{"max.message.bytes": "9999", "segment.bytes": "4096"}, nil, 8288,
			"segment.bytes is 4096"},
		{kerr.MessageTooLarge, 100, configs{"max.message.bytes": "300"}, nil, 512, "raise max.message.bytes to at least 512"},
		{kerr.MessageTooLarge, 100, nil, nil, kafkaBatchBytes, "max.message.bytes=N"},
		{kerr.MessageTooLarge, 100, nil, configs{"max.message.bytes": "9000"}, 9000, "up to 9000 bytes"},
		{kerr.MessageTooLarge, 2 << 20, nil, nil, 2<<20 + batchOverheadBytes, "lower --size"},
		{kerr.InvalidReplicationFactor, 100, nil, nil, kafkaBatchBytes, "--replication-factor"},
		{kerr.InvalidRecord, 100, configs{"cleanup.policy": "compact"}, nil, kafkaBatchBytes, "cleanup.policy=delete"},
		{kerr.NotEnoughReplicas, 100, nil, nil, kafkaBatchBytes, "min.insync.replicas"},
	} {
		k := kafka{topic: Topic{MessageBytes: c.size, Configs: c.given}, confirmed: confirmed{configs: c.reported}}
		got := k.Explain(fmt.Errorf("publish: %w", c.err)).Error()
		if k.batchBytes() != c.batchBytes || !strings.Contains(got, c.want) ||
			strings.Contains(got, "--size") != (c.size > 100) {
			t.Errorf("%+v: batches of %d bytes, and %q", c, k.batchBytes(), got)
		}
	}
}
