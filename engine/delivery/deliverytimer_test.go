package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDeliveryTimer_CountsOnlyTheNewMessagesOfATurn(t *testing.T) {
	t.Parallel()
	now := time.Hour
	timer := deliveryLatencyMeter{now: func() time.Duration { return now }, stats: stat.NewLatency(0).Shard(0)}
	commit := func(partition uint16, first wal.Sequence) {
		stream := wal.StreamID{Kind: wal.Messages, Topic: 3, Partition: partition}
		timer.onRound([]wal.Entry{{Stream: stream, First: first}}, timer.commitTimeIfMeasured(true))
		now += time.Millisecond
	}
	commit(0, 10)
	commit(0, 12)
	timer.onSent(3, 0, 2, 1)  // a retry
	timer.onSent(3, 0, 8, 5)  // two of a backlog, and three new ones
	timer.onSent(3, 0, 11, 1) // to another group
	timer.onSent(4, 9, 50, 1)
	timer.endTurn()
	timer.onSent(3, 0, 13, 1) // it had to wait for credit
	timer.endTurn()
	commit(1, 1)
	timer.onSent(3, 0, 14, 1)
	timer.endTurn()
	if d := timer.stats.Delivery.Load(); d.Count() != 4 || d.Micros != 7000 {
		t.Errorf("%d deliveries in %d µs, want three of 2 ms and one of 1 ms", d.Count(), d.Micros)
	}
	topics := &timer.stats.Topics.Delivery
	if topics.Find(3).Load() != timer.stats.Delivery.Load() || topics.Find(4) != nil {
		t.Error("the deliveries are not counted for their topic alone")
	}
}
