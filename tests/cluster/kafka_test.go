package cluster

import (
	"context"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitKafkaOffset creates a Kafka group with an offset in a topic. The tests of Kafka groups are in tests/kafka.
func (r *rig) commitKafkaOffset(topic string) {
	r.t.Helper()
	req := &kmsg.OffsetCommitRequest{Version: 2, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1),
	}}}
	r.do("commit a Kafka offset", func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", r.Node(r.Leader()).KafkaAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err = conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, req, 1)); err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		return err
	})
}
