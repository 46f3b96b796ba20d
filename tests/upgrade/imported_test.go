package upgrade

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
)

// An importedTopic is still being copied from Kafka. It has gaps before, between and after its messages, and a consumer
// group that has passed the first gaps. Each message has its offset as its value.
type importedTopic struct {
	shell
	topic   string
	status  importwire.Status
	offsets []int64
	end     int64
}

// beginImport creates an empty topic that is being copied.
func beginImport(d *deployment, prefix, suffix string) *importedTopic {
	s := &importedTopic{shell: shell{prefix}, topic: prefix + suffix, status: importwire.Status{
		Enabled: true, State: importwire.Copying,
		Source: importwire.Source{ClusterID: "source", TopicID: [16]byte{0: 1, 15: 2}},
	}}
	topic := kmsg.CreateTopicsRequestTopic{Topic: s.topic, NumPartitions: 1, ReplicationFactor: -1}
	topic.UnknownTags.Set(importwire.Tag, s.status.Source.Append(nil))
	callKafka(d, &kmsg.CreateTopicsRequest{
		Version: 7, TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{topic},
	}, func(r *kmsg.CreateTopicsResponse) int16 { return r.Topics[0].ErrorCode })
	return s
}

func writeImported(d *deployment, prefix string) state {
	s := beginImport(d, prefix, "-imported")
	s.appendGap(d, 5000)
	s.appendMessage(d)
	s.appendGap(d, 1)
	s.appendMessage(d)
	s.want(d, "sub @-imported --group @-moved --count 2", "5000\n5002\n")
	s.appendGap(d, importwire.MaxGap)
	s.appendMessage(d)
	s.appendGap(d, 70_000)
	return s
}

func (s *importedTopic) appendGap(d *deployment, length uint32) {
	s.sendEntry(d, importwire.Entry{Offset: s.end, Gap: length}, nil)
	s.end += int64(length)
}

// appendMessage imports the next message, or publishes it once the import is finished.
func (s *importedTopic) appendMessage(d *deployment) {
	value := fmt.Sprint(s.end)
	if s.status.State == importwire.Copying {
		s.sendEntry(d, importwire.Entry{Offset: s.end}, encodeBatch(kmsg.RecordBatch{ProducerID: -1}, value))
	} else {
		s.run(d, "pub @-imported "+value)
	}
	s.offsets = append(s.offsets, s.end)
	s.end++
}

// sendEntry fails unless the entry begins at the partition's end.
func (s *importedTopic) sendEntry(d *deployment, entry importwire.Entry, batch []byte) {
	p := kmsg.ProduceRequestTopicPartition{Records: batch}
	p.UnknownTags.Set(importwire.Tag, entry.Append(nil))
	callKafka(d, &kmsg.ProduceRequest{
		Version: 9, Acks: -1, TimeoutMillis: 60_000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: s.topic, Partitions: []kmsg.ProduceRequestTopicPartition{p}}},
	}, func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

func (s *importedTopic) readStatus(d *deployment) (status importwire.Status) {
	resource := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.topic}
	resource.UnknownTags.Set(importwire.Tag, nil)
	described := callKafka(d, &kmsg.DescribeConfigsRequest{
		Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{resource},
	}, func(r *kmsg.DescribeConfigsResponse) int16 { return r.Resources[0].ErrorCode })
	described.Resources[0].UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == importwire.Tag {
			var err error
			status, err = importwire.ParseStatus(value)
			check(d.t, err)
		}
	})
	return status
}

// wantMessages checks that `sub` with these flags prints the messages at the offsets. Sequences count from 1.
func (s *importedTopic) wantMessages(d *deployment, flags string, offsets []int64) {
	var want strings.Builder
	for _, offset := range offsets {
		fmt.Fprintf(&want, "%d:%d\n", offset+1, offset)
	}
	s.want(d, fmt.Sprintf(`sub @-imported --format %%s:%%v\n --count %d %s`, len(offsets), flags), want.String())
}

func (s *importedTopic) verify(d *deployment) {
	if got := s.readStatus(d); got != s.status {
		d.t.Errorf("the import of %s has the status %+v, want %+v", s.topic, got, s.status)
	}
	s.wantMessages(d, "--from 1", s.offsets)
	for _, offset := range s.offsets {
		fetched := fetchKafka(d, s.topic, 0, offset)
		var b kmsg.RecordBatch
		check(d.t, b.ReadFrom(fetched.RecordBatches))
		if b.FirstOffset != offset || fetched.HighWatermark != s.end {
			d.t.Errorf("a fetch of %s got offset %d and the end %d, want %d and %d",
				s.topic, b.FirstOffset, fetched.HighWatermark, offset, s.end)
		}
	}
}

// finish copies one more message and ends the import. The group then continues after what it has read.
func (s *importedTopic) finish(d *deployment) {
	s.appendMessage(d)
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.topic,
	}
	resource.UnknownTags.Set(importwire.Tag, nil)
	callKafka(d, &kmsg.IncrementalAlterConfigsRequest{
		Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource},
	}, func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
	s.status.State = importwire.Finished
	s.appendMessage(d)
	s.wantMessages(d, "--group @-moved", s.offsets[2:])
}
