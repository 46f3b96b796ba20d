package benchtarget

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestKafkaConditions_SayIfTheBrokerChangedTheReplicas(t *testing.T) {
	for requested, want := range map[int]string{
		0: "topic at mq:9092: 4 partitions, 1 replica",
		1: "topic at mq:9092: 4 partitions, 1 replica",
		3: "topic at mq:9092: 4 partitions, 1 replica instead of the requested 3",
	} {
		created := &kmsg.CreateTopicsResponseTopic{ReplicationFactor: 1}
		if got := kafkaConditions("mq:9092", Topic{Partitions: 4, Replicas: requested}, created)[0]; got != want {
			t.Errorf("%d replicas requested: got %q, want %q", requested, got, want)
		}
	}
}
