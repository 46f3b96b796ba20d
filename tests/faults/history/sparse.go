package history

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const sparseBatches event = "sparse batches left by compaction"

// In a compacted topic, one of uniqueKeyEvery messages has a key of its own. It survives, so batches get holes.
const uniqueKeyEvery = 2

// countSparse counts the batches with holes in one fetch from the start of each partition.
func (r *run) countSparse(ctx context.Context) error {
	g := r.site.groups[0]
	if err := g.probe(); err != nil {
		return err
	}
	leader := kgo.SeedBrokers(g.Nodes[g.lastLeader()].KafkaAddr)
	c, err := kgo.NewClient(append(r.site.security.kafkaOptions(auditorUser), leader, kgo.MaxVersions(namedTopics))...)
	if err != nil {
		return err
	}
	defer c.Close()
	found := 0
	for partition := range int32(r.plan.partitions) {
		records, err := fetchFromStart(ctx, c.SeedBrokers()[0], partition)
		if err != nil {
			return err
		}
		const lengthEnd = 12
		for b := new(kmsg.RecordBatch); b.ReadFrom(records) == nil; records = records[lengthEnd+b.Length:] {
			found += when(b.NumRecords <= b.LastOffsetDelta, 1)
		}
	}
	r.count(sparseBatches, found)
	return nil
}

// namedTopics are versions whose fetches need no topic id.
var namedTopics = kversion.V2_8_0()

func fetchFromStart(ctx context.Context, leader kmsg.Requestor, partition int32) ([]byte, error) {
	const earliest = -2
	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: earliest},
	}}}
	starts, err := list.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	fetch, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.PartitionMaxBytes = partition, 1<<20
	p.FetchOffset = starts.Topics[0].Partitions[0].Offset // after an error it is -1, and the fetch fails
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp, err := fetch.RequestWith(ctx, leader)
	if err != nil || len(resp.Topics) == 0 {
		return nil, err
	}
	got := resp.Topics[0].Partitions[0]
	return got.RecordBatches, kerr.ErrorForCode(got.ErrorCode)
}
