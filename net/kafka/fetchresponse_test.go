package kafka

import (
	"bytes"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

func TestEncodeFetch_AgreesWithKmsgInEveryVersion(t *testing.T) {
	resp := kmsg.NewPtrFetchResponse()
	resp.ThrottleMillis, resp.ErrorCode, resp.SessionID = 1, 2, 3
	for _, sizes := range [][]int{{minZeroCopyBytes, 0, minZeroCopyBytes - 1, 3 * minZeroCopyBytes}, {},
		{5, minZeroCopyBytes}} {
		topic := kmsg.FetchResponseTopic{Topic: "orders"[:len(sizes)], TopicID: [16]byte{9, byte(len(sizes))}}
		for i, size := range sizes {
			p := kmsg.NewFetchResponseTopicPartition()
			p.Partition, p.ErrorCode, p.HighWatermark, p.LastStableOffset, p.LogStartOffset = int32(i), 4, 1<<40, 6, 7
			if i == 1 {
				p.DivergingEpoch.Epoch, p.DivergingEpoch.EndOffset = 8, 0
			}
			if i%2 == 1 {
				p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = int32(i-1), 9
			}
			p.RecordBatches = bytes.Repeat([]byte{byte(i + 1)}, size)
			topic.Partitions = append(topic.Partitions, p)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	var gathered []partitionFetch
	for _, topic := range resp.Topics {
		for i := range topic.Partitions {
			if p := &topic.Partitions[i]; len(p.RecordBatches) > 0 {
				list := &batchList{Batches: record.Batches{OwnedBytes: p.RecordBatches}}
				gathered = append(gathered, partitionFetch{result: p, batches: list})
			}
		}
	}
	served := startBroker(t, Options{}).kafka.routes[int16(kmsg.Fetch)]
	for version := served.minVersion; version <= served.maxVersion; version++ {
		h := requestHeader{int16(kmsg.Fetch), version, 77}
		if version == firstFetchWithLeaderHints {
			resp.Brokers = []kmsg.FetchResponseBroker{
				{NodeID: 0, Host: strings.Repeat("h", 200), Port: 1}, {NodeID: 2, Host: "b", Port: 2, Rack: new("r")},
			}
		}
		var parts [][]byte
		for _, piece := range encodeFetch(nil, new([]byte), h, resp, gathered) {
			parts = append(parts, piece.Data)
		}
		if len(parts) != 7 || !bytes.Equal(bytes.Join(parts, nil), appendResponse(nil, h, resp)) {
			t.Errorf("version %d: the %d parts differ from kmsg's encoding, or are not 7", version, len(parts))
		}
	}
}
