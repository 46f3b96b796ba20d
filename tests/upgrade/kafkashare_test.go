package upgrade

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

var shareConfigs = map[string]string{
	"share.auto.offset.reset":       "earliest",
	"share.record.lock.duration.ms": "3600000",
	"share.delivery.count.limit":    "7",
}

// A shareGroup has accepted offsets 0 and 3, released offset 1, rejected offset 2 and never seen offset 4.
type shareGroup struct {
	shell
	name      string // of the group and its topic
	accepted  uint64
	described surface
}

func writeShareGroup(d *deployment, prefix string) state {
	s := &shareGroup{shell: shell{prefix}, name: prefix + "-share", accepted: 2}
	s.run(d, "topics create @-share --partitions 1")
	s.run(d, "pub @-share accepted released rejected accepted")
	setGroupConfigs(d, s.name, shareConfigs)
	m := joinShareGroup(d, s.name)
	defer m.conn.Close()
	m.acquire("0#1", "1#1", "2#1", "3#1")
	m.acknowledgeAndLeave(map[int64]kgo.AckStatus{
		0: kgo.AckAccept, 1: kgo.AckRelease, 2: kgo.AckReject, 3: kgo.AckAccept,
	})
	s.run(d, "pub @-share unseen")
	d.awaitGroup(s.name, s.name, s.accepted, 1)
	s.described = s.describe(d)
	return s
}

// describe records the work queue's settings and its dead letter.
func (s *shareGroup) describe(d *deployment) surface {
	facts := surface{}
	for _, command := range []string{"--json groups describe @-share --settings", "dlq export @-share"} {
		facts.addJSON(command, s.run(d, command), func(string) bool { return false })
	}
	return facts
}

func (s *shareGroup) verify(d *deployment) {
	wantKafkaGroup(d, s.name, "share", shareConfigs)
	d.awaitGroup(s.name, s.name, s.accepted, 1)
	compare(d.t, s.described, s.describe(d), 10)
}

// finish has a new member accept what is left. The released record must have kept its attempt.
func (s *shareGroup) finish(d *deployment) {
	m := joinShareGroup(d, s.name)
	defer m.conn.Close()
	m.acquire("1#2", "4#1")
	m.acknowledgeAndLeave(map[int64]kgo.AckStatus{1: kgo.AckAccept, 4: kgo.AckAccept})
	s.accepted += 2
}

// A shareMember consumes the only partition of the topic that has its group's name.
type shareMember struct {
	d            *deployment
	conn         kafkaConn // its share session ends with the connection
	group, id    string
	topic        [16]byte
	sessionEpoch int32
}

func joinShareGroup(d *deployment, group string) *shareMember {
	m := &shareMember{d: d, group: group, id: "member", topic: kafkaTopicID(d, group)}
	m.heartbeat(0, group)
	var err error
	m.conn, err = dialKafka(d)
	check(d.t, err)
	return m
}

func (m *shareMember) heartbeat(epoch int32, topics ...string) {
	callKafka(m.d, &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: m.group, MemberID: m.id, MemberEpoch: epoch, SubscribedTopicNames: topics,
	}, func(r *kmsg.ShareGroupHeartbeatResponse) int16 { return r.ErrorCode })
}

// acquire fetches as many records as want has, and compares them with it. Each is written as offset#delivery count.
func (m *shareMember) acquire(want ...string) {
	t := m.d.t
	t.Helper()
	var got []string
	await.Until(t, "the share group "+m.group+" delivers its records", func() error {
		r, err := exchange[*kmsg.ShareFetchResponse](m.conn, &kmsg.ShareFetchRequest{
			Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.sessionEpoch,
			MaxWaitMillis: 1000, MaxRecords: 10, MaxBytes: 1 << 20,
			Topics: []kmsg.ShareFetchRequestTopic{{
				TopicID: m.topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1),
			}},
		})
		check(t, err)
		if r.ErrorCode != 0 {
			t.Fatalf("fetching for the share group %s: %+v", m.group, r)
		}
		m.sessionEpoch++
		for _, topic := range r.Topics {
			for _, records := range topic.Partitions[0].AcquiredRecords {
				for offset := records.FirstOffset; offset <= records.LastOffset; offset++ {
					got = append(got, fmt.Sprint(offset, "#", records.DeliveryCount))
				}
			}
		}
		if len(got) < len(want) {
			return fmt.Errorf("got %q and then %+v, want %q", got, r.Topics, want)
		}
		return nil
	})
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Fatalf("the share group %s delivered %q, want %q", m.group, got, want)
	}
}

// acknowledgeAndLeave closes the session in the request that acknowledges, so that no released record is locked again.
func (m *shareMember) acknowledgeAndLeave(outcomes map[int64]kgo.AckStatus) {
	t := m.d.t
	t.Helper()
	var partition kmsg.ShareAcknowledgeRequestTopicPartition
	for _, offset := range slices.Sorted(maps.Keys(outcomes)) {
		partition.AcknowledgementBatches = append(partition.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{int8(outcomes[offset])},
			})
	}
	r, err := exchange[*kmsg.ShareAcknowledgeResponse](m.conn, &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: -1,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{
			TopicID: m.topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{partition},
		}},
	})
	check(t, err)
	if r.ErrorCode != 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("acknowledging for the share group %s: %+v", m.group, r)
	}
	m.heartbeat(-1)
}
