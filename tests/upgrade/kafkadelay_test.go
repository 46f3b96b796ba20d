package upgrade

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// lastWithoutDelayHeaders is 0.8.0, the last release that ignores the delay headers of Kafka producers.
var lastWithoutDelayHeaders = releases[7]

// batchWithDelays returns a batch of producer 7 with a record for each delay.
func batchWithDelays(sequence int32, delays ...time.Duration) []byte {
	b := kmsg.RecordBatch{ProducerID: 7, FirstSequence: sequence, NumRecords: int32(len(delays))}
	for i, delay := range delays {
		header := kmsg.Header{Key: "mortarmq-delay-ms", Value: fmt.Append(nil, delay.Milliseconds())}
		b.LastOffsetDelta = int32(i)
		b.Records = appendRecord(b.Records, kmsg.Record{OffsetDelta: int32(i), Headers: []kmsg.Header{header}})
	}
	return sealBatch(b)
}

func TestKafkaDelays_WaitForTheLastUpgradeAndSurviveARollback(t *testing.T) {
	forReleases(t, []*version{lastWithoutDelayHeaders}, func(t *testing.T, release *version) {
		delays := []time.Duration{time.Minute, 0, 2 * time.Minute, 2 * time.Minute}
		d := release.deploy(t, threeNodes, release)
		d.cli(release, "topics create jobs --partitions 1").output(t)
		d.restart(0, current)
		d.restart(1, current)
		request := &kmsg.ProduceRequest{Version: 8, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
			{Topic: "jobs", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchWithDelays(0, delays...)}}},
		}}
		if d.leader() == 2 {
			d.lead(0)
		}
		await.Equal(t, "the error while one node is older", kerr.InvalidRecord.Code, func() int16 {
			return askKafka[*kmsg.ProduceResponse](d, request).Topics[0].Partitions[0].ErrorCode
		})

		d.restart(2, current)
		produceKafka(d, nil, "jobs", 0, batchWithDelays(0, delays...))
		d.killAll() // so that the older release replays the parts
		d.startAll(release)
		if offset := produceKafka(d, nil, "jobs", 0, batchWithDelays(int32(len(delays)), 0)); offset != int64(len(delays)) {
			t.Errorf("the producer continues at offset %d", offset)
		}
		ctx := site.Context(t)
		reader, err := d.dial().NewReader(ctx, "jobs", client.ReaderOptions{})
		check(t, err)
		for _, want := range delays {
			m, err := reader.Next(ctx)
			check(t, err)
			if m.Delay != want {
				t.Errorf("message %d has a delay of %v, want %v", m.Sequence, m.Delay, want)
			}
		}
	})
}
