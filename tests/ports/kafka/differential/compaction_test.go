//go:build interop

package differential

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// When a pass runs differs between the brokers, but not what it leaves. This test has its own Kafka, because that of
// the seeds has its cleaner stopped.
func TestSoakSameSurvivorsAsKafka(t *testing.T) {
	t.Parallel()
	config := maps.Clone(kafkaConfig)
	config["log.cleaner.backoff.ms"], config["log.cleaner.dedupe.buffer.size"] = "100", "2097152"
	k, err := jvm.StartKafka(t.Context(), t.TempDir(), config)
	must(t, err)
	t.Cleanup(k.Stop)
	s := &suite{kafka: startKafka(t, k.Addr), ours: startMortard(t), sent: map[[2]int16]int{}, excused: map[*pattern]bool{}}
	const prefix = "compaction-"
	r := &run{
		Rand: rand.New(rand.NewPCG(1, 0)), t: t, suite: s, seed: 1, prefix: prefix,
		kafka: newSide(s.kafka, prefix), ours: newSide(s.ours, prefix), reported: map[string]bool{},
	}
	defer r.cleanUp()
	to := partition{r.scratchTopic(map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "100"}), 0}

	newest, end := map[string]int64{}, int64(0)
	send := func(codec int16, timeMs int64, records ...kmsg.Record) {
		d := &draft{records: records, RecordBatch: kmsg.RecordBatch{
			Magic: 2, Attributes: codec, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, FirstTimestamp: timeMs,
			MaxTimestamp: timeMs + int64(len(records)) - 1, NumRecords: int32(len(records)), LastOffsetDelta: int32(len(records)) - 1,
		}}
		for i := range records {
			records[i].OffsetDelta, records[i].TimestampDelta64 = int32(i), int64(i)
			newest[string(records[i].Key)] = end
			end++
		}
		req := since(r, zstdProduce, r.produceRequest())
		addBatch(req, to, d.encode())
		r.ask(req)
	}
	for i := range 40 {
		records := make([]kmsg.Record, 1+r.IntN(30))
		for k := range records {
			records[k].Key = pick(r, fmt.Append(nil, "k", r.IntN(200)), fmt.Append(nil, "k", r.IntN(200)), []byte{})
			records[k].Value = pick(r, fmt.Appendf(nil, "%0200d", r.Int()), []byte{}, nil)
			records[k].Headers = pick(r, nil, []kmsg.Header{{Key: "h", Value: []byte{byte(k)}}})
		}
		send(int16(i%len(compressors)), baseTime+int64(100*i), records...)
	}
	send(0, time.Now().UnixMilli(), kmsg.Record{Key: []byte("last")}) // Kafka does not compact its newest segment

	want := slices.Sorted(maps.Values(newest))
	var logs [2][]decodedRecord
	for i, side := range r.sides() {
		r.await("the topic is compacted", func() bool {
			logs[i] = r.readRecords(side, to, end)
			return len(logs[i]) <= len(want)
		})
	}
	if kafka, ours := fmt.Sprintf("%#v", logs[0]), fmt.Sprintf("%#v", logs[1]); kafka != ours || len(logs[0]) != len(want) {
		t.Errorf("want the offsets %v\nKafka:    %.3000s\nMortarMQ: %.3000s", want, kafka, ours)
	}

	deletion := anyVersion(r, kmsg.NewPtrDeleteRecordsRequest())
	deletion.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: to.topic.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}},
	}}
	r.ask(deletion)
	const earliest = -2
	for _, timestamp := range []int64{earliest, -1, baseTime, baseTime + 2005, baseTime + 3900} {
		req := anyVersion(r, kmsg.NewPtrListOffsetsRequest())
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: to.topic.name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
			{CurrentLeaderEpoch: -1, Timestamp: timestamp},
		}}}
		r.ask(req)
	}
}

// readRecords reads a partition of one broker from offset 0 up to end, as a consumer does.
func (r *run) readRecords(s *side, from partition, end int64) (records []decodedRecord) {
	for position := int64(0); position < end; {
		req := since(r, zstdFetch, r.fetchRequest())
		addFetch(req, from, position)
		p := r.look(s, req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if p.ErrorCode != 0 {
			r.t.Fatalf("fetching offset %d from %s: error %d", position, s.addr, p.ErrorCode)
		}
		for _, b := range decodeBatches(p.RecordBatches) {
			for _, m := range b.Messages {
				if m.Offset >= position {
					records = append(records, m)
				}
			}
			position = b.LastOffset + 1
		}
	}
	return records
}
