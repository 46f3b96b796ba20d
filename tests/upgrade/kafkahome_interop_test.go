//go:build interop

package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

// Each version is the home of the other. The controller is stopped meanwhile, because it would repair what a broker
// had lost.
func TestInteropKafkaHome_SurvivesUpgradeRollbackAndFinalize(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		c := startKafkaCluster(t, release)
		c.stopController()
		c.verify()
		for _, change := range []struct {
			group *deployment
			how   string
			to    *version
		}{
			{c.secondary, "killed", current}, {c.home, "killed", current},
			{c.secondary, "stopped", release}, {c.home, "stopped", release},
			{c.home, "stopped", current}, {c.secondary, "stopped", current},
		} {
			endings[change.how](change.group)
			change.group.startAll(change.to)
			c.verify()
		}
		for _, g := range c.groups { // a level per group, so the groups differ for a while
			g.cli(current, "cluster finalize").output(t)
			c.verify()
		}

		// Each controller finds the home and the secondary in the registry that the other has changed.
		for _, v := range []*version{current, release} {
			c.startController(v)
			c.ctl(v, "topics create by-"+v.name+" --partitions 2")
			c.awaitMetadata(c.secondary, "by-"+v.name)
			c.awaitStatus(v)
			c.verify()
			c.stopController()
		}
	})
}

// A kafkaCluster is two replica groups that Kafka clients see as one cluster. It has the spread topic orders and the
// adopted topic clicks. Partition 0 of each is in the home, and partition 1 in the secondary.
type kafkaCluster struct {
	*fleet
	home, secondary *deployment
	// metadata is what the release's home said of each topic.
	metadata map[string]surface
	// rounds counts the calls of verify. Each appends one record to every partition.
	rounds int64
}

func startKafkaCluster(t *testing.T, release *version) *kafkaCluster {
	f := startFleet(t, release, standalone, standalone)
	c := &kafkaCluster{fleet: f, home: f.groups[0], secondary: f.groups[1], metadata: map[string]surface{}}
	tokenFile := fixture.File(t, "home.token", strings.Repeat("link", 16))
	for _, g := range f.groups {
		g.Nodes[0].Config["home_token_file"] = tokenFile
		g.restart(0, release)
	}
	f.awaitStatus(release)
	c.home.cli(release, "topics create clicks --partitions 1").output(t)
	f.ctl(release, "groups set-home g0")
	f.ctl(release, "groups join-kafka g1")
	f.ctl(release, "topics create orders --partitions 2")
	f.ctl(release, "topics extend clicks g1 --adopt")
	for _, topic := range []string{"orders", "clicks"} {
		c.metadata[topic] = c.awaitMetadata(c.home, topic)
	}
	return c
}

// awaitMetadata waits until a replica group knows a leader for both partitions of a topic, and records the ids and
// addresses on which clients rely.
func (c *kafkaCluster) awaitMetadata(g *deployment, topic string) (s surface) {
	req := &kmsg.MetadataRequest{Version: 10, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	await.Until(c.t, "both partitions of "+topic+" have a leader", func() error {
		r := askKafka[*kmsg.MetadataResponse](g, req)
		described := r.Topics[0]
		if len(r.Brokers) != 2 || len(described.Partitions) != 2 {
			return fmt.Errorf("got %+v", r)
		}
		s = surface{"cluster id": *r.ClusterID, "id of " + topic: fmt.Sprintf("%x", described.TopicID)}
		for _, b := range r.Brokers {
			s[fmt.Sprint("broker ", b.NodeID)] = fmt.Sprint(b.Host, ":", b.Port)
		}
		for _, p := range described.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return err
			}
			s[fmt.Sprint("leader of ", topic, "/", p.Partition)] = fmt.Sprint(p.Leader)
		}
		return nil
	})
	return s
}

// verify checks the metadata, records and committed offsets of both replica groups, and adds to them.
func (c *kafkaCluster) verify() {
	for topic, want := range c.metadata {
		for partition, g := range c.groups {
			compare(c.t, want, c.awaitMetadata(g, topic), 6)
			c.appendRecord(g, topic, int32(partition))
		}
		c.advanceOffset(topic)
	}
	c.createPlainTopic()
	c.rounds++
}

// appendRecord repeats the previous round's record, which must be recognized, and then produces the next.
func (c *kafkaCluster) appendRecord(g *deployment, topic string, partition int32) {
	for offset := max(c.rounds-1, 0); offset <= c.rounds; offset++ {
		value := fmt.Sprint("round-", offset)
		batch := encodeBatch(kmsg.RecordBatch{ProducerID: kafkaProducer, FirstSequence: int32(offset)}, value)
		if got := produceKafka(g, nil, topic, partition, batch); got != offset {
			c.t.Fatalf("%s/%d: %s got offset %d", topic, partition, value, got)
		}
		if got := fetchKafka(g, topic, partition, offset).RecordBatches; !strings.Contains(string(got), value) {
			c.t.Fatalf("%s/%d: fetched %q, want %s", topic, partition, got, value)
		}
	}
}

// advanceOffset checks and raises a group's offset in the secondary's partition, which the home stores.
func (c *kafkaCluster) advanceOffset(topic string) {
	stored := callKafka(c.home, &kmsg.OffsetFetchRequest{
		Version: 5, Group: "billing", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{1}}},
	}, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode }).Topics[0].Partitions[0]
	if want := c.rounds - 1; stored.Offset != want { // -1 stands for none
		c.t.Fatalf("the committed offset of %s/1 is %+v, want %d", topic, stored, want)
	}
	commitOffset(c.home, &kmsg.OffsetCommitRequest{Group: "billing", Generation: -1}, topic, 1, c.rounds)
}

// createPlainTopic sends the secondary a request that it must forward to the home.
func (c *kafkaCluster) createPlainTopic() {
	topic := fmt.Sprint("plain-", c.rounds)
	callKafka(c.secondary, &kmsg.CreateTopicsRequest{
		Version: 4, TimeoutMillis: 60_000,
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: -1}},
	}, func(r *kmsg.CreateTopicsResponse) int16 {
		if code := r.Topics[0].ErrorCode; code != kerr.TopicAlreadyExists.Code { // from an attempt that timed out
			return code
		}
		return 0
	})
	c.home.cli(c.home.release, "topics describe "+topic).output(c.t)
}
