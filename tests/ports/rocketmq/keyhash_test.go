package rocketmq

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/mortarmq/mortarmq/client"
)

func TestSend_FollowsTheTopicsKeyHash(t *testing.T) {
	b := start(t, nil)
	options := client.DeclareOptions{Partitions: 7, Settings: []byte(`{"key_hash":"murmur2"}`)}
	_, err := native(t, b.Addrs(), "").Declare(t.Context(), "jobs", options)
	check(t, err)
	p, kafka := dial(t, b.addr, ""), kgo.StickyKeyPartitioner(nil).ForTopic("jobs")
	for _, key := range []string{"a", "b", "c", "d"} {
		p.send(key, inGroup(key))
		want(t, p.end(p.send(key, inGroup(key), transactional).TransactionId, commit), pb.Code_OK)
		for range 2 {
			m := p.expect(key, 1)
			if got := m.SystemProperties.QueueId; int(got) != kafka.Partition(&kgo.Record{Key: []byte(key)}, 7) {
				t.Errorf("key %s is in partition %d", key, got)
			}
			want(t, p.ack(m), pb.Code_OK)
		}
	}
}
