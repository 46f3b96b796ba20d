package kafka

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/internal/feature"
)

func TestCreateTopics_RefusesMoreReplicasThanNodes(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	req := createRequest("t", 1)
	req.Topics[0].ReplicationFactor = 2
	c.expect(req, kerr.InvalidReplicationFactor)
	c.create("t", 1)
}

// startWithOlderTopic starts a broker with a topic that predates feature.KafkaChecks.
func startWithOlderTopic(t *testing.T, topic string, configs ...string) *testBroker {
	t.Parallel()
	b := &testBroker{t: t, dir: t.TempDir(), maxLevel: uint16(feature.KafkaChecks.Level) - 1}
	b.start()
	t.Cleanup(b.stop)
	b.dial().create(topic, 1, configs...)
	b.maxLevel = 0
	b.restart()
	must(b.client().Finalize(b.ctx()))
	return b
}

func TestProduce_OnlyNewTopicsRefuseWhatKafkaRefuses(t *testing.T) {
	b := startWithOlderTopic(t, "old", cleanupPolicyConfig, "compact")
	b.dial().create("new", 1, cleanupPolicyConfig, "compact")
	b.restart()

	ahead := func(d time.Duration) []byte {
		return encode("none", []message{{time: time.Now().Add(d).UnixMilli(), key: []byte("k")}})
	}
	keyed := slices.Repeat([]message{{time: 1000, key: []byte("k"), value: []byte("a value")}}, 20)
	oneKeyless := slices.Concat(keyed, values("keyless"), keyed)
	c := b.dial()
	c.store("old", ahead(365*24*time.Hour))
	c.store("old", encode("none", oneKeyless))

	c.expect(produceRequest("new", 0, ahead(2*time.Hour)), kerr.InvalidTimestamp)
	c.expect(produceRequest("new", 0, encode("none", oneKeyless)), kerr.InvalidRecord)
	c.expect(produceRequest("new", 0, encode("gzip", oneKeyless)), kerr.InvalidRecord)
	c.store("new", ahead(30*time.Minute))
	c.store("new", encode("none", []message{{time: 1000, key: []byte{}}}))
	c.setConfig("new", maxTimeAheadConfig, "86400000")
	c.store("new", ahead(2*time.Hour))
}
