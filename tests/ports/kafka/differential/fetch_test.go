//go:build interop

package differential

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	noLimit = 8 << 20
	// zstdFetch is the first version of Fetch whose clients can read zstd.
	zstdFetch = 10
)

// currentEpoch is what a client believes the leader epoch to be: unknown, right, or ahead of the broker.
func (r *run) currentEpoch() int32 { return pick[int32](r, -1, -1, -1, -1, 0, 0, 0, 0, 0, 1) }

func (r *run) fetchRequest() *kmsg.FetchRequest {
	req := anyVersion(r, kmsg.NewPtrFetchRequest())
	req.MaxBytes, req.IsolationLevel = noLimit, int8(r.IntN(2))
	return req
}

func addFetch(req *kmsg.FetchRequest, from partition, offset int64) *kmsg.FetchRequestTopicPartition {
	if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != from.topic.name {
		req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: from.topic.name, TopicID: from.topic.id})
	}
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = from.index, offset, noLimit
	t := &req.Topics[len(req.Topics)-1]
	t.Partitions = append(t.Partitions, p)
	return &t.Partitions[len(t.Partitions)-1]
}

func fetch(r *run) {
	req, situation := r.fetchRequest(), ""
	for _, from := range r.somePartitions() {
		end := from.topic.ends[from.index]
		offset := max(0, end-r.Int64N(12))
		if r.chance(25) {
			offset = pick(r, 0, end, end+1, end+1000, -1, r.Int64N(end+1))
		}
		p := addFetch(req, from, offset)
		p.CurrentLeaderEpoch = r.currentEpoch()
		if r.chance(20) {
			p.LastFetchedEpoch = pick[int32](r, 0, 0, 0, 1)
		}
	}
	switch n := r.IntN(100); {
	case n < 9:
		req.MaxBytes, situation = pick[int32](r, 0, 1, 300, 1000), smallFetchLimit
	case n < 14:
		req.Topics[0].Partitions[0].PartitionMaxBytes, situation = pick[int32](r, 0, 1, 300, 1000), smallFetchLimit
	case n < 17:
		req.SessionEpoch, situation = 0, "new session"
	case n < 19:
		req.SessionID, req.SessionEpoch, situation = 12345, 1, "unknown session"
	case n < 25:
		if t := pick(r, r.topics...); t.formerID != [16]byte{} {
			req.Topics, situation = nil, "id of a deleted topic"
			addFetch(req, partition{&topic{name: t.name, id: t.formerID}, 0}, 0)
		}
	}
	if situation == smallFetchLimit && (len(req.Topics) > 1 || len(req.Topics[0].Partitions) > 1) {
		situation = sharedFetchLimit
	}
	if id := r.askIn(situation, req).(*kmsg.FetchResponse).SessionID; id != 0 {
		req.SessionID, req.SessionEpoch, req.Topics = id, -1, nil // or a long run would fill Kafka's cache
		r.askIn("closing a session", req)
	}
}

// fetchAtLimits asks for exactly two batches, for less than a partition has while another waits for its turn, and for an
// offset past the end once the response is full. Random limits seldom do any of these.
func (r *run) fetchAtLimits() {
	first, second := partition{r.scratchTopic(nil), 0}, partition{r.scratchTopic(nil), 0}
	store := func(to partition, valueBytes int) int32 {
		d := &draft{records: []kmsg.Record{{Value: make([]byte, valueBytes)}}, RecordBatch: kmsg.RecordBatch{
			Magic: 2, Attributes: int16(r.IntN(len(compressors))), ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
			FirstTimestamp: baseTime, MaxTimestamp: baseTime, NumRecords: 1,
		}}
		for i := range valueBytes {
			d.records[0].Value[i] = byte(r.Uint32())
		}
		req, batch := since(r, zstdProduce, r.produceRequest()), d.encode()
		addBatch(req, to, batch)
		r.ask(req)
		return int32(len(batch))
	}
	sizes := []int32{store(first, 1), store(first, 2000), store(first, 500), store(first, 1)}
	store(second, 1)
	for i := range len(sizes) - 1 {
		req := since(r, zstdFetch, r.fetchRequest())
		addFetch(req, first, int64(i)).PartitionMaxBytes = sizes[i] + sizes[i+1]
		r.askIn(smallFetchLimit, req)
		addFetch(req, second, 0)
		r.askIn(sharedFetchLimit, req)
	}
	req := since(r, zstdFetch, r.fetchRequest())
	req.MaxBytes = 1000
	addFetch(req, first, 0)
	addFetch(req, second, 0)
	r.askIn(sharedFetchLimit, req)
	for _, lastFetchedEpoch := range []int32{-1, 0} {
		req := since(r, zstdFetch, r.fetchRequest())
		req.MaxBytes = 1
		addFetch(req, first, 0)
		addFetch(req, second, 1000).LastFetchedEpoch = lastFetchedEpoch
		r.askIn(sharedFetchLimit, req)
	}
}

// fetchByStaleIDs reads a topic that was deleted and created again, in each version that has topic ids. It uses the
// current id, the former one, and one that never existed.
func (r *run) fetchByStaleIDs() {
	t := r.scratchTopic(nil)
	r.storeOne(partition{t, 0})
	r.ask(&kmsg.DeleteTopicsRequest{Version: 1, TopicNames: []string{t.name}, TimeoutMillis: timeoutMs})
	r.awaitMetadata()
	r.create(t, nil)
	for id, want := range map[[16]byte]*kerr.Error{
		t.id: nil, t.formerID: kerr.UnknownTopicID, topicID("never issued"): kerr.UnknownTopicID,
	} {
		req := kmsg.NewPtrFetchRequest()
		addFetch(req, partition{&topic{id: id}, 0}, 0)
		r.askInVersionsSince(topicIDFetch, admin, req, want)
	}
}

// fetchWaiting waits at the end of a partition for a batch, which arrives before or after the request.
func fetchWaiting(r *run) {
	at := r.partition()
	if at.topic.limited {
		return
	}
	req := r.fetchRequest()
	req.MinBytes, req.MaxWaitMillis = 1, timeoutMs/2
	addFetch(req, at, at.topic.ends[at.index])
	waiting := r.send("consumer", "waiting", req)
	r.produceOdd(at, oddBatch{edit: editDraft(func(d *draft) { d.Attributes = 0 })})
	if resp, err := waiting.kafka.wait(); err == nil && endsPrecedeRecords(resp.(*kmsg.FetchResponse)) {
		waiting.kafka, err = r.kafka.send("consumer", req)
		r.check(err)
	}
	r.collect(waiting)
}

// endsPrecedeRecords recognizes a race in Kafka, which looks up a partition's ends before it reads the records. A batch
// that is committed in between comes with the old ends.
func endsPrecedeRecords(resp *kmsg.FetchResponse) bool {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			for _, b := range decodeBatches(p.RecordBatches) {
				if b.LastOffset >= min(p.HighWatermark, p.LastStableOffset) {
					return true
				}
			}
		}
	}
	return false
}

// fetchEverything compares the complete logs.
func (r *run) fetchEverything() {
	for _, t := range r.topics {
		for index := range t.partitions {
			req := since(r, zstdFetch, r.fetchRequest())
			addFetch(req, partition{t, index}, t.starts[index])
			r.ask(req)
		}
	}
}

func listOffsets(r *run) {
	const latest, earliest, largestTimestamp = -1, -2, -3
	req := anyVersion(r, kmsg.NewPtrListOffsetsRequest())
	req.IsolationLevel, req.TimeoutMillis = int8(r.IntN(2)), timeoutMs
	situation := ""
	for _, in := range r.somePartitions() {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.CurrentLeaderEpoch = in.index, r.currentEpoch()
		p.Timestamp = r.timestamp()
		if r.chance(55) {
			p.Timestamp = pick[int64](r, latest, earliest, largestTimestamp, baseTime+timeSpan)
		}
		if p.Timestamp == largestTimestamp && in.topic.stamped {
			p.Timestamp = latest // it would depend on which batches arrived in the same millisecond
		}
		if p.Timestamp == largestTimestamp && r.findsDeleted(in, p.Timestamp) {
			situation = deletedLargestTimestamp
		}
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != in.topic.name {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: in.topic.name})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	if t := &req.Topics[0]; r.chance(3) {
		t.Partitions = append(t.Partitions, t.Partitions[0])
		situation = cmp.Or(situation, partitionTwice)
	}
	r.askIn(situation, req)
}

// findsDeleted reports whether Kafka answers a lookup with an offset before the partition's start.
func (r *run) findsDeleted(in partition, timestamp int64) bool {
	req := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
		Topic: in.topic.name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
			{Partition: in.index, CurrentLeaderEpoch: -1, Timestamp: timestamp},
		},
	}}}
	offset := r.look(r.kafka, req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
	return offset >= 0 && offset < in.topic.starts[in.index]
}

func offsetForLeaderEpoch(r *run) {
	req, in := anyVersion(r, kmsg.NewPtrOffsetForLeaderEpochRequest()), r.somePartitions()[0]
	req.ReplicaID = -1
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: in.topic.name}}
	req.Topics[0].Partitions = []kmsg.OffsetForLeaderEpochRequestTopicPartition{
		{Partition: in.index, CurrentLeaderEpoch: r.currentEpoch(), LeaderEpoch: pick[int32](r, 0, 0, 0, -1, 1)},
	}
	r.ask(req)
}
