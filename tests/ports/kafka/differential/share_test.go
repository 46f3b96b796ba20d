//go:build interop

package differential

import (
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareAPIs are those that shareGroupLife sends.
var shareAPIs = []kmsg.Key{
	kmsg.ShareGroupHeartbeat, kmsg.ShareGroupDescribe, kmsg.ShareFetch, kmsg.ShareAcknowledge,
	kmsg.DescribeShareGroupOffsets, kmsg.AlterShareGroupOffsets, kmsg.DeleteShareGroupOffsets,
}

// Kafka's acknowledgement types.
const ackAccept, ackRelease, ackReject, ackRenew int8 = 1, 2, 3, 4

const shareMember = "worker"

// sharer is the only member of a share group on a topic with one partition.
type sharer struct {
	*run
	group string
	from  partition
	epoch int32 // of its share session
}

// shareGroupLife takes a share group from its first config to its deletion, with random records and outcomes.
func (r *run) shareGroupLife() {
	s := &sharer{run: r, group: r.prefix + "share", from: partition{r.scratchTopic(nil), 0}}
	s.inspect()
	s.deleteOffsets(s.from.topic)
	s.configure()
	s.join()
	s.alterOffsets(s.from.topic, 0, 0)
	s.deleteOffsets(s.from.topic)
	s.ask(anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: []string{s.group}}))
	for range 4 {
		s.work()
	}
	s.epoch = -1
	s.acknowledge("", nil)
	s.epoch = 1
	s.acknowledge("closed session", nil)
	s.ask(s.heartbeat(-1))
	s.describeGroup()
	s.askIn(afterAcknowledging, anyVersion(r, s.offsetsRequest()))

	start := r.Int64N(s.from.topic.ends[0])
	s.alterOffsets(s.from.topic, 0, start)
	s.inspect()
	s.alterOffsets(r.missingTopic(), 0, 0)
	s.alterOffsets(s.from.topic, 1, 0)
	for _, t := range []*topic{r.missingTopic(), r.topics[0], s.from.topic} {
		s.deleteOffsets(t)
	}
	s.ask(anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: []string{s.group}}))
	s.inspect()
}

func (s *sharer) configure() {
	const reset, lock = "share.auto.offset.reset", "share.record.lock.duration.ms"
	for _, c := range [][2]string{
		{reset, pick(s.run, "none", "by_duration:1h", "by_duration:-PT1H")}, {"share.unknown", "1"}, {lock, "soon"},
		{reset, "by_duration:PT1H"}, {reset, "earliest"}, {lock, "60000"},
	} {
		s.ask(anyVersion(s.run, &kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: s.group,
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: c[0], Value: &c[1]}},
			}},
		}))
	}
	s.awaitMetadata()
	s.ask(anyVersion(s.run, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: s.group, ConfigNames: []string{reset, lock},
	}}}))
}

func (s *sharer) heartbeat(epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatRequest {
	return &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: s.group, MemberID: shareMember, MemberEpoch: epoch, SubscribedTopicNames: topics,
	}
}

func (s *sharer) join() {
	s.askIn(missingShareGroup, s.heartbeat(1))
	s.askIn("no topics", s.heartbeat(0))
	s.askIn("invalid epoch", s.heartbeat(-2))
	join := s.heartbeat(0, s.from.topic.name)
	for _, side := range s.sides() { // Kafka assigns a partition only when it has stored its state
		s.await("the member has its partition", func() bool {
			assigned := s.look(side, join).(*kmsg.ShareGroupHeartbeatResponse).Assignment
			return assigned != nil && len(assigned.TopicPartitions) > 0
		})
	}
	s.ask(join)
	s.askIn("future epoch", s.heartbeat(1000))
	stranger := s.heartbeat(1)
	stranger.MemberID = pick(s.run, "stranger", "")
	s.ask(stranger)
	s.describeGroup()
}

func (s *sharer) describeGroup() {
	s.ask(&kmsg.ShareGroupDescribeRequest{
		Version: 1, GroupIDs: []string{s.group}, IncludeAuthorizedOperations: s.chance(50),
	})
	s.ask(since(s.run, 5, &kmsg.ListGroupsRequest{TypesFilter: []string{"share"}}))
}

func (s *sharer) offsetsRequest(topics ...*topic) *kmsg.DescribeShareGroupOffsetsRequest {
	g := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: s.group}
	for _, t := range topics {
		asked := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.name, Partitions: []int32{0}}
		g.Topics = append(g.Topics, asked)
	}
	return &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{g}}
}

func (s *sharer) inspect() {
	s.describeGroup()
	s.ask(anyVersion(s.run, s.offsetsRequest()))
	s.ask(anyVersion(s.run, s.offsetsRequest(s.missingTopic())))
}

func (s *sharer) alterOffsets(t *topic, index int32, offset int64) {
	partitions := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: index, StartOffset: offset}}
	s.ask(&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: s.group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: t.name, Partitions: partitions}},
	})
}

func (s *sharer) deleteOffsets(t *topic) {
	s.ask(&kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: s.group, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: t.name}},
	})
}

type ackBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

func acks(first, last int64, types ...int8) []ackBatch {
	return []ackBatch{{FirstOffset: first, LastOffset: last, AcknowledgeTypes: types}}
}

// work finishes one new batch. At most one record is released, so that one fetch gets all that is due.
func (s *sharer) work() {
	first := s.from.topic.ends[0]
	s.produceOdd(s.from, oddBatch{edit: editDraft(func(*draft) {})})
	last := s.from.topic.ends[0] - 1
	s.fetchShared()
	s.acknowledge("malformed", pick(s.run, acks(first+1, first, ackAccept), acks(first, last), acks(first, last, 9),
		acks(first, first, ackAccept, ackAccept), slices.Repeat(acks(first, last+1, ackAccept), 2)))
	s.acknowledge(neverAcquired, acks(last+1, last+1, ackAccept))
	s.acknowledge("", acks(first, last, ackRenew))
	right := s.epoch
	s.epoch = pick(s.run, 0, right+1)
	s.acknowledge("wrong epoch", acks(first, last, ackAccept))
	s.epoch = right

	types := make([]int8, last-first+1)
	for i := range types {
		types[i] = pick(s.run, ackAccept, ackAccept, ackReject)
	}
	retried := first + s.Int64N(last-first+1)
	types[retried-first] = ackRelease
	s.acknowledge("", acks(first, last, types...))
	s.acknowledge("released record", acks(retried, retried, ackAccept))
	s.fetchShared()
	s.acknowledge("", acks(retried, retried, ackAccept))
	s.acknowledge(finishedRecord, acks(retried, retried, ackAccept))
}

func (s *sharer) acknowledge(situation string, batches []ackBatch) {
	req := anyVersion(s.run, &kmsg.ShareAcknowledgeRequest{
		GroupID: &s.group, MemberID: new(shareMember), ShareSessionEpoch: s.epoch,
	})
	s.epoch++
	if batches != nil {
		partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: batches}}
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.from.topic.id, Partitions: partitions}}
		if slices.Contains(batches[0].AcknowledgeTypes, ackRenew) {
			req.Version, req.IsRenewAck = 2, true
		}
	}
	s.collect(s.send(shareMember, situation, req))
}

// fetchShared compares the acquired records one by one, because the batches around them differ.
func (s *sharer) fetchShared() {
	req := anyVersion(s.run, &kmsg.ShareFetchRequest{
		GroupID: &s.group, MemberID: new(shareMember), ShareSessionEpoch: s.epoch, MaxWaitMillis: 20_000,
		MinBytes: 1, MaxBytes: noLimit, MaxRecords: 500, BatchSize: 500,
	})
	s.epoch++
	if req.ShareSessionEpoch == 0 {
		partitions := make([]kmsg.ShareFetchRequestTopicPartition, 1)
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: s.from.topic.id, Partitions: partitions}}
	}
	e := s.send(shareMember, "", req)
	s.collect(e)
	if kafka, ours := acquiredBy(e.kafka), acquiredBy(e.ours); len(ours) == 0 || !reflect.DeepEqual(kafka, ours) {
		s.t.Fatalf("seed %d: ShareFetch acquired\n%+v in Kafka, and\n%+v here", s.seed, kafka, ours)
	}
}

func acquiredBy(c *call) (records []decodedRecord) {
	for _, t := range c.resp.(*kmsg.ShareFetchResponse).Topics {
		p := t.Partitions[0]
		for _, b := range decodeBatches(p.Records) {
			for _, m := range b.Messages {
				for _, r := range p.AcquiredRecords {
					if r.FirstOffset <= m.Offset && m.Offset <= r.LastOffset {
						records = append(records, m)
					}
				}
			}
		}
	}
	return records
}
