package kafka

import (
	"strings"
	"testing"
)

func TestFetch_OversizedBatchesAreNotReadForEveryRequest(t *testing.T) {
	const partitions, batches = 12, 36
	b, producer := startWithOrders(t, partitions)
	for i := range int32(batches) {
		producer.storeVisibly(i%partitions, strings.Repeat("x", 20_000))
	}
	for _, responseBytes := range []int32{1 << 20, 15_000} {
		before := b.kafka.counters.droppedReads.Load()
		s := b.dial().consume()
		s.maxBytes, s.req.MaxBytes = 1000, responseBytes
		for p := range int32(partitions) {
			s.seek(p, 0)
		}
		for range batches {
			if got := s.poll(); strings.Count(got, ":1") != 1 {
				t.Fatalf("the response is %q, want one batch", got)
			}
		}
		if dropped := b.kafka.counters.droppedReads.Load() - before; dropped == 0 || dropped > batches {
			t.Errorf("responses of %d bytes: %d reads were dropped for %d batches", responseBytes, dropped, batches)
		}
	}
}

func TestFetch_AnOversizedBatchIsSentWhenItIsFirstOrFits(t *testing.T) {
	b, producer := startWithOrders(t, 3)
	producer.storeVisibly(0, "a")
	producer.storeVisibly(1, strings.Repeat("x", 20_000))
	producer.storeVisibly(2, "a")
	c := b.dial()
	for _, step := range []struct {
		name        string
		firstOffset int64
		maxBytes    int32
		want        [3]int
	}{
		{"behind another", 0, 1000, [3]int{1, 0, 1}},
		{"behind another again", 0, 1000, [3]int{1, 0, 1}},
		{"behind a partition without messages", 1, 1000, [3]int{0, 1, 1}},
		{"with a higher limit", 0, 30_000, [3]int{1, 1, 1}},
	} {
		req := fetchRequest("orders", step.firstOffset, 0, 0)
		req.Topics[0].Partitions[1].PartitionMaxBytes = step.maxBytes
		req.Topics[0].Partitions[0].PartitionMaxBytes = 1000 // leaves room to read all three at once
		for i, p := range c.fetch(req) {
			if got := len(decode(t, p.RecordBatches)); got != step.want[i] || p.HighWatermark != 1 {
				t.Errorf("%s: partition %d has %d messages and ends at %d", step.name, i, got, p.HighWatermark)
			}
		}
	}
}
