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
	timer := deliveryLatencyMeter{now: func() time.Duration { return now }, commitToDeliveryTimes: new(stat.Histogram)}
	commit := func(partition uint16, first wal.Sequence) {
		stream := wal.StreamID{Kind: wal.Messages, Topic: 3, Partition: partition}
		timer.onRound([]wal.Entry{{Stream: stream, First: first}}, timer.commitTimeIfMeasured(true))
		now += time.Millisecond
	}
	commit(0, 10)
	commit(0, 12)
	timer.onSent(3, 0, 2, 1) // a retry
	timer.onSent(3, 0, 8, 5) // two of a backlog, and three new ones
	timer.onSent(4, 9, 50, 1)
	timer.endTurn()
	timer.onSent(3, 0, 13, 1) // it had to wait for credit
	timer.endTurn()
	commit(1, 1)
	timer.onSent(3, 0, 14, 1)
	timer.endTurn()
	if d := timer.commitToDeliveryTimes.Load(); d.Count() != 3 || d.Micros != 6000 {
		t.Errorf("%d deliveries in %d µs, want 3 of 2 ms each", d.Count(), d.Micros)
	}
}
