//go:build interop

package differential

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxPartitions keeps the topics small enough for producers to meet their own batches again.
const maxPartitions = 3

func createPartitions(r *run) {
	t, situation := pick(r, r.topics...), ""
	req := anyVersion(r, &kmsg.CreatePartitionsRequest{TimeoutMillis: timeoutMs})
	asked := kmsg.CreatePartitionsRequestTopic{Topic: t.name, Count: t.partitions + 1}
	req.ValidateOnly = asked.Count > maxPartitions || r.chance(30)
	assign := func(replicas ...[]int32) {
		for _, ids := range replicas {
			asked.Assignment = append(asked.Assignment, kmsg.CreatePartitionsRequestTopicAssignment{Replicas: ids})
		}
	}
	switch r.IntN(12) {
	case 0:
		asked.Topic, situation = r.missingTopic().name, "missing topic"
	case 1, 2:
		asked.Count, situation = pick(r, t.partitions, t.partitions-1, 0, -1), "no more partitions"
	case 3:
		req.Topics, situation = append(req.Topics, asked), "topic named twice"
	case 4:
		assign([]int32{thisNode})
		situation = "assignment"
	case 5, 6:
		assign(pick(r, [][]int32{{thisNode}, {thisNode}}, [][]int32{{thisNode, thisNode}}, [][]int32{{}})...)
		situation = "invalid assignment"
	}
	req.Topics = append(req.Topics, asked)
	resp := r.askIn(situation, req).(*kmsg.CreatePartitionsResponse)
	if !req.ValidateOnly && len(resp.Topics) > 0 && resp.Topics[0].ErrorCode == 0 {
		t.partitions = asked.Count
		r.awaitMetadata()
		r.ask(since(r, 10, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &t.name}}}))
	}
}

// deleteRecords deletes up to any offset, also inside a batch, and then reads on both sides of the new start.
func deleteRecords(r *run) {
	const end = -1
	req, situation := anyVersion(r, &kmsg.DeleteRecordsRequest{TimeoutMillis: timeoutMs}), ""
	list := r.somePartitions()
	if r.chance(8) {
		policy := map[string]string{"cleanup.policy": "compact"}
		list, situation = []partition{{r.scratchTopic(policy), 0}}, "compacted topic"
	} else if r.chance(8) {
		policy := map[string]string{"cleanup.policy": "compact,delete"}
		list, situation = []partition{{r.scratchTopic(policy), 0}}, "compact and delete"
	} else if r.chance(8) {
		list, situation = slices.Repeat(list[:1], 2), partitionTwice
	}
	for i, in := range list {
		if i == 0 || in.topic != list[i-1].topic {
			req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{Topic: in.topic.name})
		}
		next := in.topic.ends[in.index]
		offset := r.Int64N(next + 1)
		if r.chance(25) {
			offset = pick(r, 0, end, next, next+1, -2)
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.DeleteRecordsRequestTopicPartition{Partition: in.index, Offset: offset})
	}
	for _, t := range r.askIn(situation, req).(*kmsg.DeleteRecordsResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				continue
			}
			in := list[slices.IndexFunc(list, func(in partition) bool { return in.topic.name == t.Topic })]
			in.topic.starts[p.Partition] = p.LowWatermark
			fetch := since(r, zstdFetch, r.fetchRequest())
			addFetch(fetch, partition{in.topic, p.Partition}, max(p.LowWatermark-r.Int64N(2), 0))
			r.ask(fetch)
		}
	}
}

// deleteLargestTimestamp looks up the largest timestamp after deleting its record. Random moves seldom do.
func (r *run) deleteLargestTimestamp() {
	const largestTimestamp, firstVersion = -3, 7
	in := partition{r.scratchTopic(nil), 0}
	for _, timeMs := range []int64{baseTime + 1, baseTime} {
		r.produceOdd(in, oddBatch{edit: editDraft(func(d *draft) {
			d.records, d.NumRecords, d.LastOffsetDelta = d.records[:1], 1, 0
			d.FirstTimestamp, d.MaxTimestamp = timeMs, timeMs
		})})
	}
	r.ask(&kmsg.DeleteRecordsRequest{TimeoutMillis: timeoutMs, Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: in.topic.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}},
	}}})
	req := since(r, firstVersion, kmsg.NewPtrListOffsetsRequest())
	lookup := []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: largestTimestamp}}
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: in.topic.name, Partitions: lookup}}
	r.askIn(deletedLargestTimestamp, req)
}
