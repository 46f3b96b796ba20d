package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// deliveryLatencyMeter measures the latency from a message's commit to its delivery. It measures only the messages that
// are sent in the same turn in which their round arrives, so backlogs, delayed messages and retries are left out. All
// such messages of a turn get the same latency: from the commit of the turn's oldest round to the end of the turn. The
// zero value records nothing.
type deliveryLatencyMeter struct {
	now                   func() time.Duration
	commitToDeliveryTimes *stat.Histogram

	turnNumber          uint64                 // counts the turns that had new messages
	oldestCommitAt      time.Duration          // when this turn's oldest round with messages was committed, or 0
	sentNewMessageCount uint32                 // how many of this turn's new messages have been sent
	firstArrivals       [][]firstArrivalInTurn // indexed by topic and then by partition
}

// firstArrivalInTurn is the first message that a partition got in a turn.
type firstArrivalInTurn struct {
	turnNumber uint64
	firstSeq   wal.Sequence
}

// MeasureDeliveryLatency makes the loops record the latency from commit to delivery in l, which may be nil. Call it
// before the loops start.
func (s *Service) MeasureDeliveryLatency(l *stat.Latency) {
	for _, d := range s.loops {
		d.deliveryLatencyMeter = deliveryLatencyMeter{
			now: s.cfg.Clock.Monotonic, commitToDeliveryTimes: &l.Shard(d.journal).Delivery,
		}
		d.fetcher.OnDelivered = d.deliveryLatencyMeter.onSent
	}
}

// commitTimeIfMeasured returns the current time, to serve as a round's commit time. The parameter watched says whether
// the loop has any consumer or fetch. The result is 0 if it has none, or if latencies are not recorded. Any goroutine
// may call it.
func (t *deliveryLatencyMeter) commitTimeIfMeasured(watched bool) time.Duration {
	if !watched || t.commitToDeliveryTimes == nil {
		return 0
	}
	return t.now()
}

// onRound notes the first new message of each partition in a round that has arrived. stamp is the round's commit time,
// or 0 if the round is not timed.
func (t *deliveryLatencyMeter) onRound(entries []wal.Entry, stamp time.Duration) {
	if stamp == 0 {
		return
	}
	for i := range entries {
		e := &entries[i]
		if e.Stream.Kind != wal.Messages || e.Stream == wal.ControlStream() {
			continue
		}
		if t.oldestCommitAt == 0 {
			t.turnNumber, t.oldestCommitAt = t.turnNumber+1, stamp
		}
		if a := t.firstArrivalOf(e.Stream.Topic, e.Stream.Partition); a.turnNumber != t.turnNumber {
			*a = firstArrivalInTurn{t.turnNumber, e.First}
		}
	}
}

func (t *deliveryLatencyMeter) firstArrivalOf(topic, partition uint16) *firstArrivalInTurn {
	for int(topic) >= len(t.firstArrivals) {
		t.firstArrivals = append(t.firstArrivals, nil)
	}
	for int(partition) >= len(t.firstArrivals[topic]) {
		t.firstArrivals[topic] = append(t.firstArrivals[topic], firstArrivalInTurn{})
	}
	return &t.firstArrivals[topic][partition]
}

// onSent notes that count messages, beginning with first, were sent to a consumer.
func (t *deliveryLatencyMeter) onSent(topic, partition uint16, first wal.Sequence, count uint32) {
	if t.oldestCommitAt == 0 {
		return
	}
	if a, end := t.firstArrivalOf(topic, partition), first+wal.Sequence(count); a.turnNumber == t.turnNumber &&
		end > a.firstSeq {
		t.sentNewMessageCount += uint32(end - max(first, a.firstSeq))
	}
}

// endTurn records the turn's deliveries, once their connections are flushed.
func (t *deliveryLatencyMeter) endTurn() {
	if t.sentNewMessageCount > 0 {
		t.commitToDeliveryTimes.Add(t.now()-t.oldestCommitAt, t.sentNewMessageCount)
	}
	t.oldestCommitAt, t.sentNewMessageCount = 0, 0
}
