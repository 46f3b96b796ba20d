package upgrade

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	kafkaProducer   = 4711
	kafkaEpoch      = 3
	kafkaBatches    = 7 // more than the five that Kafka remembers
	recordsPerBatch = 2
)

// A kafkaState is what Kafka clients store: a topic's configs, an idempotent producer's batches and a group's offset.
type kafkaState struct {
	topic     string
	batches   int32
	described surface
}

func writeKafka(d *deployment, topic string) *kafkaState {
	s := &kafkaState{topic: topic, batches: kafkaBatches}
	create := &kmsg.CreateTopicsRequest{Version: 4, TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{{
		Topic: topic, NumPartitions: 1, ReplicationFactor: -1, Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "cleanup.policy", Value: new("compact")},
			{Name: "segment.ms", Value: new("600000")},
			{Name: "max.message.bytes", Value: new("2000000")},
		},
	}}}
	if r := askKafka[*kmsg.CreateTopicsResponse](d, create).Topics[0]; r.ErrorCode != 0 {
		d.t.Fatalf("creating %s: %+v", topic, r)
	}
	for n := range s.batches {
		s.produce(d, n)
	}
	commit := &kmsg.OffsetCommitRequest{Version: 7, Group: topic, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5, Metadata: new("note")}},
	}}}
	callKafka(d, commit, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	s.described = s.describe(d)
	return s
}

// produce sends the producer's batch number n, which must get the same offset however often it is sent.
func (s *kafkaState) produce(d *deployment, n int32) {
	d.t.Helper()
	first := n * recordsPerBatch
	header := kmsg.RecordBatch{ProducerID: kafkaProducer, ProducerEpoch: kafkaEpoch, FirstSequence: first}
	batch := encodeBatch(header, fmt.Sprint(first), fmt.Sprint(first+1))
	if got := produceKafka(d, nil, s.topic, 0, batch); got != int64(first) {
		d.t.Fatalf("Kafka batch %d of %s got offset %d, want %d", n, s.topic, got, first)
	}
}

// describe records the configs that were set, the committed offset and the records that writeKafka produced.
func (s *kafkaState) describe(d *deployment) surface {
	facts := surface{}
	configs := &kmsg.DescribeConfigsRequest{Version: 2, Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.topic,
		ConfigNames: []string{"cleanup.policy", "segment.ms", "max.message.bytes"},
	}}}
	for _, c := range askKafka[*kmsg.DescribeConfigsResponse](d, configs).Resources[0].Configs {
		facts["config "+c.Name] = *c.Value
	}
	offsets := &kmsg.OffsetFetchRequest{Version: 5, Group: s.topic}
	for _, topic := range callKafka(d, offsets, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode }).Topics {
		p := topic.Partitions[0]
		facts["offset in "+topic.Topic] = fmt.Sprint(p.Offset, " ", *p.Metadata)
	}
	for n := range int64(kafkaBatches) {
		var b kmsg.RecordBatch
		check(d.t, b.ReadFrom(fetchKafka(d, s.topic, 0, n*recordsPerBatch).RecordBatches))
		facts[fmt.Sprint("batch at ", b.FirstOffset)] = fmt.Sprintf("%d %q", b.FirstTimestamp, b.Records)
	}
	return facts
}

// verify checks the stored state, and that the producer's last five batches are recognized when they come again.
func (s *kafkaState) verify(d *deployment) {
	for n := s.batches - 5; n < s.batches; n++ {
		s.produce(d, n)
	}
	compare(d.t, s.described, s.describe(d), kafkaBatches+4)
	d.awaitStored(d.leader(), s.topic, uint64(s.batches*recordsPerBatch))
}

// finish has the producer continue.
func (s *kafkaState) finish(d *deployment) {
	s.produce(d, s.batches)
	s.batches++
}

func TestKafkaAPI_KeepsItsRequestVersions(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		versions := func(v *version) surface {
			s, d := surface{}, release.deploy(t, standalone, v)
			for _, key := range askKafka[*kmsg.ApiVersionsResponse](d, &kmsg.ApiVersionsRequest{}).ApiKeys {
				for n := key.MinVersion; n <= key.MaxVersion; n++ {
					s[fmt.Sprint(kmsg.NameForKey(key.ApiKey), " version ", n)] = "offered"
				}
			}
			return s
		}
		release.compareInterface(t, versions(release), versions(current), 100)
	})
}

// Clients stop at a topic whose id changes under them.
func TestKafkaTopicIDs_SurviveAnUpgrade(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.cli(release, "topics create events").output(t)
		want := kafkaTopicID(d, "events")
		d.restart(0, current)
		d.cli(current, "cluster finalize").output(t)
		if got := kafkaTopicID(d, "events"); got != want || got == [16]byte{} {
			t.Errorf("the topic's id changed from %x to %x", want, got)
		}
	})
}
