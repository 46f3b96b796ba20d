package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestFetch_AResponseThatWaitedLeavesAWatchAtTheNextOffset(t *testing.T) {
	b, producer := startWithOrders(t, 1)
	consumer := b.dial().consume(0)
	consumer.gets("0:0")
	for offset := range uint64(3) {
		consumer.req.MaxWaitMillis = 50_000
		before := b.kafka.Stats().FetchSessions.Incremental
		consumer.request()
		await.True(t, "the request arrives", func() bool { return b.kafka.Stats().FetchSessions.Incremental > before })
		b.awaitParked(1, 1)
		producer.storeIn(0, "a")
		if got := consumer.response(); got != "0:1" {
			t.Fatalf("the response is %q, want one message", got)
		}
		await.True(t, "the next message is watched", func() bool {
			w := b.armedWatch()
			return w != nil && w.Target.From == offset+2
		})
	}
}

func TestFetch_ReportsTheCurrentOffsetsOfAWatchedPartition(t *testing.T) {
	for _, epoch := range []int32{sessionlessEpoch, openingEpoch} {
		t.Run(fmt.Sprint("epoch ", epoch), func(t *testing.T) {
			b, admin := startWithOrders(t, 1)
			consumer, producer := b.dial(), b.dial().transactor("payments", 10*time.Minute)
			req := fetchRequest("orders", 0)
			req.SessionEpoch, req.MaxWaitMillis, req.IsolationLevel = epoch, 1, readCommitted
			var got logOffsets
			expect := func(when string, want logOffsets) {
				t.Helper()
				await.Equal(t, when+", a Fetch without a watch", want, func() logOffsets {
					return offsetsIn(&admin.fetch(fetchRequest("orders", want.highWatermark))[0])
				})
				admin.awaitWatches(0)
				resp := ask[*kmsg.FetchResponse](consumer, req)
				if len(resp.Topics) > 0 {
					got = offsetsIn(&resp.Topics[0].Partitions[0])
				}
				if got != want {
					t.Errorf("%s: %+v, want %+v", when, got, want)
				}
				if resp.SessionID != 0 {
					req.SessionID, req.SessionEpoch, req.Topics = resp.SessionID, req.SessionEpoch+1, nil
				}
			}
			expect("at first", logOffsets{})
			for i := range int64(3) {
				producer.write("a")
				expect("in a transaction", logOffsets{highWatermark: i + 1})
			}
			req.IsolationLevel, req.Topics = 0, fetchRequest("orders", 3).Topics
			expect("with read_uncommitted", logOffsets{highWatermark: 3})
			producer.expect(producer.end(true))
			expect("after the commit", logOffsets{highWatermark: 3, lastStable: 3})
			admin.expect(&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: "orders", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 2}}},
			}})
			expect("after DeleteRecords", logOffsets{highWatermark: 3, lastStable: 3, logStart: 2})
		})
	}
}
