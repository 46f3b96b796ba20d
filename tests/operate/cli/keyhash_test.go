package cli

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestKeyHash_CommandsFollowAKafkaProducerWithoutAFlag(t *testing.T) {
	t.Parallel()
	d := site.Start(t, site.Options{Kafka: true}).Broker()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(d.KafkaAddr))
	harness.Check(t, err)
	defer kafka.Close()
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 7, ReplicationFactor: -1}}
	_, err = create.RequestWith(site.Context(t), kafka)
	harness.Check(t, err)
	wantLines(t, succeed(t, d, "topics describe t"), "key_hash\tmurmur2")

	for _, key := range []string{"a", "bob", "alice", "Zoë-42"} {
		payment := &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte("payment")}
		harness.Check(t, kafka.ProduceSync(site.Context(t), payment).FirstErr())
		succeed(t, d, "pub t refund --key %s", key)
		succeed(t, d, "tx commit %s", succeed(t, d, "tx prepare t receipt --producer-group shop --key %s", key))
		succeed(t, d, "pub t reminder --id r --dedup 1h --key %s", key)
		want := fmt.Sprintf("cancelled\t%d\t%d\n", payment.Partition, payment.Offset+4)
		wantOutput(t, succeed(t, d, "cancel t --id r --key %s", key), want)
	}
}

func TestKeyHash_IsChosenOnceAndSurvivesOtherChanges(t *testing.T) {
	t.Parallel()
	d := site.Start(t, site.Options{}).Broker()
	file := fixture.File(t, "topics.json", `{"topics": {"t": {"key-hash": "murmur2"}}}`)
	for _, command := range []string{
		"apply " + file, "apply " + file, "topics create t", "topics create t --key-hash murmur2",
		"topics create t --durability quorum", "topics update t --retention 7d", "topics set t",
	} {
		succeed(t, d, "%s", command)
		wantLines(t, succeed(t, d, "topics describe t"), "key_hash\tmurmur2")
	}
	_, stderr := runBoth(t, d, 4, "", "topics", "create", "t", "--key-hash", "fnv1a")
	wantCount(t, stderr, "cannot change to fnv1a", 1)
	succeed(t, d, "topics delete t")
	succeed(t, d, "topics create t")
	wantError(t, d, 4, "cannot change to murmur2", "apply", file)
	wantError(t, d, 2, "use fnv1a or murmur2", "topics", "create", "other", "--key-hash", "crc32")
}
