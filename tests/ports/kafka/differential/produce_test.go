//go:build interop

package differential

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// baseTime and timeSpan bound most timestamps. The span is short, so that lookups meet equal and unordered ones.
	baseTime = 1_700_000_000_000
	timeSpan = 60
	// zstdProduce is the first version of Produce that may carry zstd.
	zstdProduce = 7
)

// producer is an idempotent producer. It keeps its state when a topic is deleted, as a client does.
type producer struct {
	id      int64
	streams map[partition]*stream
}

// stream is what a producer has sent to one partition.
type stream struct {
	epoch  int16
	next   int32
	stored []*draft
}

func (r *run) setUpProducers() {
	for _, id := range []int64{0, r.Int64N(1000) + 1, r.Int64()} {
		r.producers = append(r.producers, &producer{id, map[partition]*stream{}})
	}
}

func (r *run) stream(p *producer, to partition) *stream {
	if p.streams[to] == nil {
		p.streams[to] = &stream{next: pick[int32](r, 0, 0, 0, 1, 77, math.MaxInt32-4)}
	}
	return p.streams[to]
}

// advance returns the sequence that comes n after another. Sequences wrap to 0.
func advance(sequence, n int32) int32 { return (sequence + n) & math.MaxInt32 }

// bytes returns random text, which is sometimes null or empty.
func (r *run) bytes(most int) []byte {
	if r.chance(15) {
		return pick(r, nil, []byte{})
	}
	return r.text(1 + r.IntN(most))
}

func (r *run) text(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte('a' + r.IntN(26))
	}
	return b
}

func (r *run) timestamp() int64 {
	if r.chance(8) {
		return pick[int64](r, -1, 0, 1, 4000)
	}
	return baseTime + r.Int64N(timeSpan)
}

// draft returns a valid batch without a producer.
func (r *run) draft(version int16) *draft {
	n := pick[int32](r, 1, 1, 2, 3, 5)
	d := &draft{RecordBatch: kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, Attributes: int16(r.IntN(len(compressors))), LastOffsetDelta: n - 1,
		NumRecords: n, FirstTimestamp: r.timestamp(), ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
	}}
	if version < zstdProduce && d.Attributes == 4 {
		d.Attributes = 0
	}
	d.MaxTimestamp = d.FirstTimestamp
	for i := range n {
		record := kmsg.Record{OffsetDelta: i, Key: r.bytes(pick(r, 8, 8, 400)), Value: r.bytes(40)}
		if i > 0 {
			record.TimestampDelta64 = r.timestamp() - d.FirstTimestamp
		}
		d.MaxTimestamp = max(d.MaxTimestamp, d.FirstTimestamp+record.TimestampDelta64)
		for range pick(r, 0, 0, 1, 3) {
			header := kmsg.Header{Key: pick(r, "a", "b", "", "größe"), Value: r.bytes(10)}
			record.Headers = append(record.Headers, header)
		}
		d.records = append(d.records, record)
	}
	return d
}

// number gives a batch the producer's next sequence, or makes one of the mistakes that real producers make.
func (r *run) number(d *draft, p *producer, s *stream) *draft {
	d.ProducerID, d.ProducerEpoch, d.FirstSequence = p.id, s.epoch, s.next
	switch n := r.IntN(100); {
	case n < 60:
	case n < 78 && len(s.stored) > 0:
		old := pick(r, s.stored[max(0, len(s.stored)-8):]...)
		if n < 73 && old.Attributes != 4 {
			return old // a retry
		}
		d.ProducerEpoch, d.FirstSequence = old.ProducerEpoch, old.FirstSequence // other records under an old sequence
	case n < 84:
		d.FirstSequence = advance(s.next, pick[int32](r, -1, 1, 2, 100))
	case n < 88:
		d.FirstSequence = 0
	case n < 94:
		d.ProducerEpoch, d.FirstSequence = s.epoch+pick[int16](r, 1, 1, 3), 0
	case n < 97:
		d.ProducerEpoch++
	default:
		d.ProducerEpoch = max(0, s.epoch-1)
	}
	return d
}

func (r *run) produceRequest() *kmsg.ProduceRequest {
	return anyVersion(r, &kmsg.ProduceRequest{Acks: pick[int16](r, -1, -1, 1), TimeoutMillis: timeoutMs})
}

func addBatch(req *kmsg.ProduceRequest, to partition, records []byte) {
	if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != to.topic.name {
		req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: to.topic.name, TopicID: to.topic.id})
	}
	t := &req.Topics[len(req.Topics)-1]
	t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{Partition: to.index, Records: records})
}

// noteStored updates the partition's end and, unless s is nil, the producer, if Kafka appended the batch.
func noteStored(resp kmsg.Response, to partition, d *draft, s *stream) {
	for _, t := range resp.(*kmsg.ProduceResponse).Topics {
		for _, p := range t.Partitions {
			named := t.Topic == to.topic.name || (t.Topic == "" && t.TopicID == to.topic.id)
			if !named || p.Partition != to.index || p.ErrorCode != 0 || p.BaseOffset < to.topic.ends[to.index] {
				continue
			}
			to.topic.ends[to.index] = p.BaseOffset + int64(d.NumRecords)
			if s != nil {
				s.epoch, s.next, s.stored = d.ProducerEpoch, advance(d.FirstSequence, d.NumRecords), append(s.stored, d)
			}
		}
	}
}

func (r *run) producerClient() string { return pick(r, "producer1", "producer2", "producer3") }

func produce(r *run) {
	req, p := r.produceRequest(), pick(r, r.producers...)
	targets, idempotent := r.somePartitions(), r.chance(80)
	drafts, streams := make([]*draft, len(targets)), make([]*stream, len(targets))
	for i, to := range targets {
		if drafts[i] = r.draft(req.Version); idempotent {
			streams[i] = r.stream(p, to)
			drafts[i] = r.number(drafts[i], p, streams[i])
		}
		addBatch(req, to, drafts[i].encode())
	}
	client := r.producerClient()
	r.transmit(func() {
		situation := ""
		for i, s := range streams {
			if idempotent && slices.ContainsFunc(s.stored, drafts[i].repeats) {
				situation = repeatedSequence
			}
		}
		resp := r.collect(r.send(client, situation, req))
		for i, to := range targets {
			noteStored(resp, to, drafts[i], streams[i])
		}
	})
	if r.chance(5) {
		r.kafka.hangUp(client)
		r.ours.hangUp(client)
	}
}

// producePipelined sends consecutive batches without waiting. One of them may be refused, which leaves a gap.
func producePipelined(r *run) {
	p, to, client := pick(r, r.producers...), r.partition(), r.producerClient()
	if r.chance(30) {
		p = &producer{r.Int64(), map[partition]*stream{}}
		r.producers = append(r.producers, p)
	}
	s := r.stream(p, to)
	var drafts []*draft
	var exchanges []*exchange
	for sequence, refused := s.next, r.IntN(8); len(drafts) < 5; {
		req := r.produceRequest()
		d := r.draft(req.Version)
		d.ProducerID, d.ProducerEpoch, d.FirstSequence = p.id, s.epoch, sequence
		records := d.encode()
		if len(drafts) == refused {
			records[crcAt]++
		}
		addBatch(req, to, records)
		situation := "pipelined"
		if slices.ContainsFunc(s.stored, d.repeats) {
			situation = repeatedSequence
		}
		drafts, exchanges = append(drafts, d), append(exchanges, r.send(client, situation, req))
		sequence = advance(sequence, d.NumRecords)
	}
	for i, e := range exchanges {
		noteStored(r.collect(e), to, drafts[i], s)
	}
}

// produceUnacknowledged sends with acks=0. The next request on the connection tells when the batch has been appended.
func produceUnacknowledged(r *run) {
	to, client := r.partition(), r.producerClient()
	if to.topic.limited {
		return // a refusal would close the connection at a time that the test cannot know
	}
	for _, acks := range []int16{0, -1} {
		req := r.produceRequest()
		d := r.draft(req.Version)
		req.Acks = acks
		addBatch(req, to, d.encode())
		noteStored(r.collect(r.send(client, "", req)), to, d, nil)
	}
}

// oddBatch is a batch that a broker may refuse. edit returns its bytes, or nil if it changed only the draft.
type oddBatch struct {
	situation string
	edit      func(*run, *kmsg.ProduceRequest, *draft) []byte
}

func editDraft(edit func(*draft)) func(*run, *kmsg.ProduceRequest, *draft) []byte {
	return func(_ *run, _ *kmsg.ProduceRequest, d *draft) []byte {
		edit(d)
		return nil
	}
}

func editBytes(edit func([]byte) []byte) func(*run, *kmsg.ProduceRequest, *draft) []byte {
	return func(_ *run, _ *kmsg.ProduceRequest, d *draft) []byte { return edit(d.encode()) }
}

func withHeaderOf(size int) func(*run, *kmsg.ProduceRequest, *draft) []byte {
	return func(r *run, _ *kmsg.ProduceRequest, d *draft) []byte {
		d.records[0].Headers = append(d.records[0].Headers, kmsg.Header{Key: "trace", Value: r.text(size)})
		return nil
	}
}

var oddBatches = []oddBatch{
	{"wrong checksum", editBytes(func(b []byte) []byte { b[len(b)-1]++; return b })},
	{"truncated batch", editBytes(func(b []byte) []byte { return b[:len(b)-3] })},
	{"no batch", editBytes(func(b []byte) []byte { return b[:0] })},
	{"two batches", editBytes(func(b []byte) []byte { return slices.Concat(b, b) })},
	{"no records", editDraft(func(d *draft) { d.records, d.NumRecords, d.LastOffsetDelta = nil, 0, -1 })},
	{"wrong last offset delta", editDraft(func(d *draft) { d.LastOffsetDelta++ })},
	{"fewer records than counted", editDraft(func(d *draft) { d.NumRecords++; d.LastOffsetDelta++ })},
	{"more records than counted", editDraft(func(d *draft) {
		d.records = append(d.records, kmsg.Record{OffsetDelta: d.NumRecords})
	})},
	{"control batch", editDraft(func(d *draft) { d.Attributes |= controlBit })},
	{"producer without sequence", editDraft(func(d *draft) { d.ProducerID, d.ProducerEpoch = 5000, 0 })},
	{"unset largest timestamp", editDraft(func(d *draft) { d.MaxTimestamp = -1 })},
	{"leader epoch in batch", editDraft(func(d *draft) { d.PartitionLeaderEpoch = 7 })},
	{"batch near the size limit", func(r *run, _ *kmsg.ProduceRequest, d *draft) []byte {
		d.Attributes, d.records[0].Value = 0, r.text(smallLimit)
		excess := len(d.encode()) - smallLimit
		d.records[0].Value = d.records[0].Value[:max(0, smallLimit-excess+r.IntN(3)-1)]
		return nil
	}},
	{"large header", withHeaderOf(30_000)},
	{"invalid acks", func(r *run, req *kmsg.ProduceRequest, _ *draft) []byte {
		req.Acks = pick[int16](r, 2, -2)
		return nil
	}},
}

func produceInvalid(r *run) { r.produceOdd(r.partition(), pick(r, oddBatches...)) }

func (r *run) produceOdd(to partition, odd oddBatch) {
	req := r.produceRequest()
	d := r.draft(req.Version)
	records := odd.edit(r, req, d)
	if records == nil {
		records = d.encode()
	}
	addBatch(req, to, records)
	noteStored(r.collect(r.send(r.producerClient(), odd.situation, req)), to, d, nil)
}

// produceToScratchTopic sends batches that the brokers may store differently, each to a topic of its own.
func produceToScratchTopic(r *run) {
	const beyondTimeLimit, withinTimeLimit = "timestamp beyond the topic's limit", "timestamp within the topic's limit"
	dayAhead := editDraft(func(d *draft) {
		ahead := time.Now().Add(24*time.Hour).UnixMilli() - d.MaxTimestamp
		d.FirstTimestamp, d.MaxTimestamp = d.FirstTimestamp+ahead, d.MaxTimestamp+ahead
	})
	var to partition
	odd := []oddBatch{
		{noKeyOnCompactedTopic, editDraft(func(d *draft) { d.records[0].Key = nil })},
		{futureTimestamp, dayAhead}, {beyondTimeLimit, dayAhead}, {withinTimeLimit, dayAhead},
		{aboveKafkasDefaultLimit, func(_ *run, _ *kmsg.ProduceRequest, d *draft) []byte {
			d.Attributes, d.records[0].Value = 0, make([]byte, 1<<20+100)
			return nil
		}},
		{transactionalBatch, editDraft(func(d *draft) {
			d.Attributes |= transactionalBit
			d.ProducerID, d.ProducerEpoch, d.FirstSequence = 5000, 0, 0
		})},
		{zstdInOldVersion, func(_ *run, req *kmsg.ProduceRequest, d *draft) []byte {
			req.Version, d.Attributes = zstdProduce-1, 4
			return nil
		}},
		{moreReplicasThanNodes, func(_ *run, req *kmsg.ProduceRequest, _ *draft) []byte {
			req.Acks = -1
			return nil
		}},
		{hugeHeader, withHeaderOf(70_000)},
		{partitionTwice, func(_ *run, req *kmsg.ProduceRequest, d *draft) []byte {
			addBatch(req, to, d.encode())
			return nil
		}},
	}
	configs := map[string]map[string]string{
		noKeyOnCompactedTopic: {"cleanup.policy": "compact"},
		moreReplicasThanNodes: {"min.insync.replicas": "2"},
		beyondTimeLimit:       {"message.timestamp.after.max.ms": "3600000"},
		withinTimeLimit:       {"message.timestamp.after.max.ms": "172800000"},
	}
	o := pick(r, odd...)
	to = partition{r.scratchTopic(configs[o.situation]), 0}
	r.produceOdd(to, o)
	if o.situation == hugeHeader {
		req := r.fetchRequest()
		addFetch(req, to, 0)
		r.askIn(hugeHeader, req)
	}
}

func initProducerID(r *run) {
	req := anyVersion(r, kmsg.NewPtrInitProducerIDRequest())
	req.TransactionTimeoutMillis = 60_000
	if r.chance(30) {
		req.ProducerID, req.ProducerEpoch = pick(r, r.producers...).id, int16(r.IntN(3))
	}
	r.ask(req)
}
