package history

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// importClient sends Kafka requests about the imported topic, each only once. It learns the leader from a follower.
// It is for one goroutine.
type importClient struct {
	site *deployment
	// client is nil after a failure.
	client *kgo.Client
	leader *kgo.Broker
	dials  int
}

func (c *importClient) connect(ctx context.Context) (err error) {
	g := c.site.groups[0]
	seed := g.Nodes[0]
	c.dials++
	if len(g.Nodes) > 1 {
		seed = aFollower(g.Nodes, g.lastLeader(), c.dials)[0]
	}
	versions := kversion.Stable() // later versions name topics by id
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 12)
	versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), 12)
	c.client, err = kgo.NewClient(append(c.site.security.kafkaOptions(importUser),
		kgo.SeedBrokers(seed.KafkaAddr), kgo.MaxVersions(versions), kgo.RequestRetries(0))...)
	if err != nil {
		return err
	}
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c.client)
	if err != nil {
		return err
	}
	c.leader = c.client.Broker(int(resp.ControllerID))
	return when(resp.ControllerID < 0, errors.New("no leader is known"))
}

func (c *importClient) close() {
	if c.client != nil {
		c.client.Close()
		c.client = nil
	}
}

// ask sends a request to the leader. After any error, also one from handle, the next request looks for it again.
func ask[R kmsg.Response](ctx context.Context, c *importClient, req kmsg.Request, handle func(R) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*requestTimeout)
	defer cancel()
	defer func() {
		if err != nil {
			c.close()
		}
	}()
	if c.client == nil {
		if err := c.connect(ctx); err != nil {
			return err
		}
	}
	resp, err := c.leader.Request(ctx, req)
	if err != nil {
		return err
	}
	return handle(resp.(R))
}

func (c *importClient) createTopic(ctx context.Context) error {
	t, req := kmsg.NewCreateTopicsRequestTopic(), kmsg.NewPtrCreateTopicsRequest()
	t.Topic, t.NumPartitions, t.ReplicationFactor = importedTopic, importedPartitions, -1
	t.UnknownTags.Set(importwire.Tag, importwire.Source{ClusterID: "source"}.Append(nil))
	req.Topics = append(req.Topics, t)
	return ask(ctx, c, req, func(resp *kmsg.CreateTopicsResponse) error {
		code := resp.Topics[0].ErrorCode
		return when(code != kerr.TopicAlreadyExists.Code, kerr.ErrorForCode(code))
	})
}

// end returns the offset after a partition's last committed entry.
func (c *importClient) end(ctx context.Context, partition int) (offset int64, err error) {
	p, req := kmsg.NewListOffsetsRequestTopicPartition(), kmsg.NewPtrListOffsetsRequest()
	p.Partition, p.Timestamp = int32(partition), -1
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: importedTopic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}},
	}
	err = ask(ctx, c, req, func(resp *kmsg.ListOffsetsResponse) error {
		offset = resp.Topics[0].Partitions[0].Offset
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return offset, err
}

// store appends entries, and returns those that were confirmed, without their times. It is no error if another importer
// was faster.
func (c *importClient) store(ctx context.Context, partition int, entries []sourceEntry) (
	confirmed []check.Append, err error,
) {
	t, req := kmsg.ProduceRequestTopic{Topic: importedTopic}, kmsg.NewPtrProduceRequest()
	for _, e := range entries {
		p := kmsg.ProduceRequestTopicPartition{Partition: int32(partition), Records: e.batch}
		p.UnknownTags.Set(importwire.Tag, e.Append(nil))
		t.Partitions = append(t.Partitions, p)
	}
	req.Acks, req.Topics = -1, append(req.Topics, t)
	err = ask(ctx, c, req, func(resp *kmsg.ProduceResponse) (first error) {
		for i, result := range resp.Topics[0].Partitions {
			if result.ErrorCode == 0 {
				at, stored := positionOf(partition, entries[i].Offset), positionOf(partition, result.BaseOffset)
				confirmed = append(confirmed, check.Append{At: at, Stored: stored.Sequence})
			} else if result.ErrorCode != importwire.ErrWrongOffset {
				first = cmp.Or(first, kerr.ErrorForCode(result.ErrorCode))
			}
		}
		return first
	})
	return confirmed, err
}

// fetch reads from an offset on as a consumer does, and returns the next offset.
func (c *importClient) fetch(ctx context.Context, partition int, offset int64) (
	log []check.Entry, next int64, err error,
) {
	p, req := kmsg.NewFetchRequestTopicPartition(), kmsg.NewPtrFetchRequest()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = int32(partition), offset, 1<<20
	req.IsolationLevel = 1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: importedTopic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	err = ask(ctx, c, req, func(resp *kmsg.FetchResponse) error {
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return err
		}
		var got kgo.FetchPartition
		options := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
		got, next = kgo.ProcessFetchPartition(options, &resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
		for _, r := range got.Records {
			content := check.Content{Key: string(r.Key), Value: string(r.Value)}
			log = append(log, check.Entry{Content: content, At: positionOf(partition, r.Offset)})
		}
		return got.Err
	})
	return log, next, err
}
