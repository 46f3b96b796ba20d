// Package epochs collects the leader epochs that a broker states through Kafka's protocol, for check.CheckEpochs. It
// works with Apache Kafka too.
package epochs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// The values of check.Statement.Source.
const (
	Metadata   = "Metadata"
	Hint       = "a leader hint"
	Earliest   = "the earliest offset"
	Latest     = "the latest offset"
	Stable     = "the last stable offset"
	ByTime     = "an offset by time"
	Committed  = "a committed offset"
	ShareStart = "a share group's start"
	Batch      = "a batch"
	Marker     = "a control batch"
)

// Depth says how much of a partition a Probe reads.
type Depth int

// The depths.
const (
	NoRecords Depth = iota
	// LastStableRecord is where a broker makes up a control batch if a transaction was aborted.
	LastStableRecord
	AllRecords
)

const (
	readUncommitted, readCommitted = 0, 1
	fetchBytes                     = 1 << 20
	// fetchWaitMs lets a broker wait for the memory of a response. Without a wait, it would respond with no records.
	fetchWaitMs = 2000
)

// Probe asks one node about one topic. It repeats no request.
type Probe struct {
	Topic string
	// Node is the node's id in its replica group.
	Node int
	// Groups and ShareGroups are those whose offsets are asked for.
	Groups, ShareGroups []string

	client *kgo.Client
}

// Dial prepares the connection to the node. The caller must Close the probe.
func (p *Probe) Dial(addr string, login ...kgo.Opt) (err error) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.OffsetFetch.Int16(), 7) // later versions have another layout
	p.client, err = kgo.NewClient(append(login, kgo.SeedBrokers(addr), kgo.MaxVersions(versions))...)
	return err
}

// Close closes the connection.
func (p *Probe) Close() { p.client.Close() }

// Survey returns what the node states now, in the order of the requests. After an error, those are the statements so
// far. It is no error if the node does not lead.
func (p *Probe) Survey(ctx context.Context, depth Depth) ([]check.Statement, error) {
	s := &survey{Probe: p, ctx: ctx}
	partitions, err := s.describeTopic()
	for i := 0; i < partitions && err == nil; i++ {
		s.partition = int32(i)
		err = s.surveyPartition(depth)
	}
	return s.statements, err
}

// survey is one call of Probe.Survey.
type survey struct {
	*Probe
	ctx        context.Context
	topicID    [16]byte
	partition  int32
	statements []check.Statement
}

func ask[R kmsg.Response](s *survey, req kmsg.Request) (resp R, err error) {
	got, err := s.client.SeedBrokers()[0].Request(s.ctx, req)
	if err != nil {
		return resp, fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
	}
	return got.(R), nil
}

func (s *survey) noteLeader(source string, kind check.StatementKind, epoch, broker int32) {
	s.statements = append(s.statements, check.Statement{
		Source: source, Kind: kind, Topic: s.Topic, Partition: int(s.partition), Epoch: epoch,
		Leader: int(broker % kafkahome.BrokersPerSlot),
	})
}

func (s *survey) noteOffset(source string, kind check.StatementKind, epoch int32, offset int64) {
	if offset >= 0 {
		s.statements = append(s.statements, check.Statement{
			Source: source, Kind: kind, Topic: s.Topic, Partition: int(s.partition), Epoch: epoch, Offset: offset,
		})
	}
}

func (s *survey) describeTopic() (partitions int, err error) {
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &s.Topic}}}
	resp, err := ask[*kmsg.MetadataResponse](s, req)
	if err != nil {
		return 0, err
	}
	t := resp.Topics[0]
	s.topicID = t.TopicID
	for _, p := range t.Partitions {
		s.partition = p.Partition
		s.noteLeader(Metadata, check.NamesLeader, p.LeaderEpoch, p.Leader)
	}
	return len(t.Partitions), kerr.ErrorForCode(t.ErrorCode)
}

func (s *survey) surveyPartition(depth Depth) error {
	const latest, earliest, anyTime = -1, -2, 0
	end, err := s.listOffset(Latest, latest, readUncommitted)
	if errors.Is(err, kerr.NotLeaderForPartition) {
		return s.askForHint()
	} else if err != nil {
		return err
	}
	s.noteLeader(Latest, check.Serves, end.LeaderEpoch, int32(s.Node))
	start, startErr := s.listOffset(Earliest, earliest, readUncommitted)
	stable, stableErr := s.listOffset(Stable, latest, readCommitted)
	if err := cmp.Or(startErr, stableErr, s.askGroups(), s.askShareGroups()); err != nil {
		return err
	}
	switch depth {
	case NoRecords:
		return nil
	case LastStableRecord:
		return s.read(max(start.Offset, stable.Offset-1), stable.Offset, readCommitted)
	default:
		_, timeErr := s.listOffset(ByTime, anyTime, readUncommitted)
		return cmp.Or(timeErr, s.read(start.Offset, stable.Offset, readCommitted),
			s.read(start.Offset, end.Offset, readUncommitted))
	}
}

func (s *survey) listOffset(source string, timestamp int64, isolation int8) (
	found kmsg.ListOffsetsResponseTopicPartition, err error,
) {
	p, req := kmsg.NewListOffsetsRequestTopicPartition(), kmsg.NewPtrListOffsetsRequest()
	p.Partition, p.Timestamp, req.IsolationLevel = s.partition, timestamp, isolation
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: s.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := ask[*kmsg.ListOffsetsResponse](s, req)
	if err != nil {
		return found, err
	}
	found = resp.Topics[0].Partitions[0]
	s.noteOffset(source, check.AtOffset, found.LeaderEpoch, found.Offset)
	return found, kerr.ErrorForCode(found.ErrorCode)
}

// askGroups notes the committed offsets. A node that is not the coordinator lists none.
func (s *survey) askGroups() error {
	for _, group := range s.Groups {
		resp, err := ask[*kmsg.OffsetFetchResponse](s, &kmsg.OffsetFetchRequest{
			Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: s.Topic, Partitions: []int32{s.partition}}},
		})
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			s.noteOffset(Committed, check.AtOffset, t.Partitions[0].LeaderEpoch, t.Partitions[0].Offset)
		}
	}
	return nil
}

func (s *survey) askShareGroups() error {
	for _, group := range s.ShareGroups {
		topics := []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: s.Topic, Partitions: []int32{s.partition}}}
		resp, err := ask[*kmsg.DescribeShareGroupOffsetsResponse](s, &kmsg.DescribeShareGroupOffsetsRequest{
			Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group, Topics: topics}},
		})
		if err != nil {
			return err
		}
		for _, t := range resp.Groups[0].Topics {
			s.noteOffset(ShareStart, check.AtOffset, t.Partitions[0].LeaderEpoch, t.Partitions[0].StartOffset)
		}
	}
	return nil
}

func (s *survey) fetch(offset int64, isolation int8) (*kmsg.FetchResponseTopicPartition, error) {
	p, req := kmsg.NewFetchRequestTopicPartition(), kmsg.NewPtrFetchRequest()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = s.partition, offset, fetchBytes
	req.IsolationLevel, req.SessionEpoch = isolation, -1
	req.MinBytes, req.MaxWaitMillis = 1, fetchWaitMs
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: s.Topic, TopicID: s.topicID, Partitions: []kmsg.FetchRequestTopicPartition{p}},
	}
	resp, err := ask[*kmsg.FetchResponse](s, req)
	if err != nil {
		return nil, err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return nil, err
	}
	return &resp.Topics[0].Partitions[0], nil
}

// askForHint fetches from a node that does not lead. No record has the offset, so none is read if the node has just
// been elected.
func (s *survey) askForHint() error {
	got, err := s.fetch(1<<62, readUncommitted)
	if err == nil && got.ErrorCode == kerr.NotLeaderForPartition.Code {
		s.noteLeader(Hint, check.NamesLeader, got.CurrentLeader.LeaderEpoch, got.CurrentLeader.LeaderID)
	}
	return err
}

// read notes the batches from an offset up to end.
func (s *survey) read(offset, end int64, isolation int8) error {
	for offset < end {
		got, err := s.fetch(offset, isolation)
		if err != nil {
			return err
		}
		next := s.noteBatches(got.RecordBatches)
		if next <= offset {
			return cmp.Or(kerr.ErrorForCode(got.ErrorCode), fmt.Errorf("the fetch at offset %d got no further", offset))
		}
		offset = next
	}
	return nil
}

// noteBatches returns the offset after the last whole batch, or 0.
func (s *survey) noteBatches(data []byte) (next int64) {
	const lengthAt, lengthEnd, controlBit = 8, 12, 1 << 5
	for len(data) >= lengthEnd {
		var b kmsg.RecordBatch
		size := lengthEnd + int(binary.BigEndian.Uint32(data[lengthAt:]))
		if size > len(data) || b.ReadFrom(data[:size]) != nil {
			break
		}
		source := Batch
		if b.Attributes&controlBit != 0 {
			source = Marker
		}
		data, next = data[size:], b.FirstOffset+int64(b.LastOffsetDelta)+1
		s.noteOffset(source, check.OfBatch, b.PartitionLeaderEpoch, next)
	}
	return next
}
