package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// deliveryTimer records the time from commit to delivery. It counts the messages that are sent in the same turn in
// which their round arrives, which leaves out backlogs, delays and retries. All are timed from the turn's oldest round
// to its end. The zero value records nothing.
type deliveryTimer struct {
	now                   func() time.Duration
	commitToDeliveryTimes *stat.Histogram

	turn           uint64                 // counts the turns that had new messages
	oldestCommitAt time.Duration          // of this turn's oldest round with messages, or 0
	sentThisTurn   uint32                 // of the new messages sent in this turn
	firstArrivals  [][]firstArrivalInTurn // by topic and partition
}

// firstArrivalInTurn is the first message that a partition got in a turn.
type firstArrivalInTurn struct {
	turn  uint64
	first wal.Sequence
}

// TimeDeliveries makes the loops record their deliveries in l, which may be nil. Call it before they start.
func (s *Service) TimeDeliveries(l *stat.Latency) {
	for _, d := range s.loops {
		d.deliveryTimer = deliveryTimer{now: s.cfg.Clock.Monotonic, commitToDeliveryTimes: &l.Shard(d.journal).Delivery}
		d.fetcher.Delivered = d.deliveryTimer.onSent
	}
}

// commitTimeIfWatched returns the commit time for a round, or 0 if no consumer may be waiting for it. Any goroutine may
// call it.
func (t *deliveryTimer) commitTimeIfWatched(watched bool) time.Duration {
	if !watched || t.commitToDeliveryTimes == nil {
		return 0
	}
	return t.now()
}

// onRound notes the messages of a round that has arrived. stamp is its commit time.
func (t *deliveryTimer) onRound(entries []wal.Entry, stamp time.Duration) {
	if stamp == 0 {
		return
	}
	for i := range entries {
		e := &entries[i]
		if e.Stream.Kind != wal.Messages || e.Stream == wal.ControlStream() {
			continue
		}
		if t.oldestCommitAt == 0 {
			t.turn, t.oldestCommitAt = t.turn+1, stamp
		}
		if a := t.arrival(e.Stream.Topic, e.Stream.Partition); a.turn != t.turn {
			*a = firstArrivalInTurn{t.turn, e.First}
		}
	}
}

func (t *deliveryTimer) arrival(topic, partition uint16) *firstArrivalInTurn {
	for int(topic) >= len(t.firstArrivals) {
		t.firstArrivals = append(t.firstArrivals, nil)
	}
	for int(partition) >= len(t.firstArrivals[topic]) {
		t.firstArrivals[topic] = append(t.firstArrivals[topic], firstArrivalInTurn{})
	}
	return &t.firstArrivals[topic][partition]
}

// onSent notes that count messages, beginning with first, were sent to a consumer.
func (t *deliveryTimer) onSent(topic, partition uint16, first wal.Sequence, count uint32) {
	if t.oldestCommitAt == 0 {
		return
	}
	if a, end := t.arrival(topic, partition), first+wal.Sequence(count); a.turn == t.turn && end > a.first {
		t.sentThisTurn += uint32(end - max(first, a.first))
	}
}

// endTurn records the turn's deliveries, once their connections are flushed.
func (t *deliveryTimer) endTurn() {
	if t.sentThisTurn > 0 {
		t.commitToDeliveryTimes.Add(t.now()-t.oldestCommitAt, t.sentThisTurn)
	}
	t.oldestCommitAt, t.sentThisTurn = 0, 0
}
