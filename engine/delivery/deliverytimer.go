package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// deliveryLatencyMeter measures the latency from a message's commit to its delivery. It measures only the messages that
// are sent in the same turn in which their round arrives, so backlogs, delayed messages and retries are left out. A
// message's latency runs from the commit of its round to the end of the turn. The zero value records nothing.
type deliveryLatencyMeter struct {
	now   func() time.Duration
	stats *stat.ShardLatency

	arrivals []arrival        // of this turn, in order
	chains   [][]arrivalChain // indexed by topic and then by partition
	// publishes are the PUB_ONCE requests that got their OK in this turn. The shard times all other publishes.
	publishes []oncePublish
}

type oncePublish struct {
	readAt time.Duration
	topic  uint16
}

// arrival is what one round has added to one partition.
type arrival struct {
	firstSeq         wal.Sequence
	committedAt      time.Duration
	sentCount        uint32
	next             int32 // index of the partition's next arrival, or 0
	topic, partition uint16
}

// arrivalChain has indexes of a partition's arrivals in this turn. It is zero if the partition has none.
type arrivalChain struct {
	first, last int32
	// current is the arrival of the message that was sent last. The next message is usually in it, or in its successor.
	current     int32
	hasArrivals bool
}

// MeasureLatency makes the loops record the latency of deliveries and of PUB_ONCE in l, which may be nil. Call it
// before the loops start.
func (s *Service) MeasureLatency(l *stat.Latency) {
	for _, d := range s.loops {
		d.deliveryLatencyMeter = deliveryLatencyMeter{now: s.cfg.Clock.Monotonic, stats: l.Shard(d.journal)}
		d.fetcher.OnDelivered = d.deliveryLatencyMeter.onSent
	}
}

// commitTimeIfMeasured returns the current time, to serve as a round's commit time. The parameter watched says whether
// the loop has any consumer or fetch. The result is 0 if it has none, or if latencies are not recorded. Any goroutine
// may call it.
func (t *deliveryLatencyMeter) commitTimeIfMeasured(watched bool) time.Duration {
	if !watched || t.stats == nil {
		return 0
	}
	return t.now()
}

// onRound notes the new messages of a round that has arrived. stamp is the round's commit time, or 0 if the round is
// not timed.
func (t *deliveryLatencyMeter) onRound(entries []wal.Entry, stamp time.Duration) {
	if stamp == 0 {
		return
	}
	for i := range entries {
		e := &entries[i]
		if e.Stream.Kind != wal.Messages || e.Stream == wal.ControlStream() {
			continue
		}
		index := int32(len(t.arrivals))
		t.arrivals = append(t.arrivals, arrival{
			firstSeq: e.First, committedAt: stamp, topic: e.Stream.Topic, partition: e.Stream.Partition,
		})
		if c := t.chainOf(e.Stream.Topic, e.Stream.Partition); c.hasArrivals {
			t.arrivals[c.last].next, c.last = index, index
		} else {
			*c = arrivalChain{first: index, last: index, current: index, hasArrivals: true}
		}
	}
}

func (t *deliveryLatencyMeter) chainOf(topic, partition uint16) *arrivalChain {
	for int(topic) >= len(t.chains) {
		t.chains = append(t.chains, nil)
	}
	for int(partition) >= len(t.chains[topic]) {
		t.chains[topic] = append(t.chains[topic], arrivalChain{})
	}
	return &t.chains[topic][partition]
}

// onSent notes that count messages, beginning with first, were sent to a consumer.
func (t *deliveryLatencyMeter) onSent(topic, partition uint16, first wal.Sequence, count uint32) {
	if len(t.arrivals) == 0 {
		return
	}
	c, end := t.chainOf(topic, partition), first+wal.Sequence(count)
	if !c.hasArrivals {
		return
	}
	if first < t.arrivals[c.current].firstSeq { // another consumer starts further back
		c.current = c.first
	}
	for {
		a, until := &t.arrivals[c.current], end
		if a.next != 0 {
			until = min(end, t.arrivals[a.next].firstSeq)
		}
		if from := max(first, a.firstSeq); from < until {
			a.sentCount += uint32(until - from)
		}
		if until == end {
			return
		}
		c.current = a.next
	}
}

// onPublished notes that a PUB_ONCE, which was read at readAt, has got its OK. A readAt of 0 is unknown.
func (t *deliveryLatencyMeter) onPublished(topic uint16, readAt time.Duration) {
	if t.stats != nil && readAt != 0 {
		t.publishes = append(t.publishes, oncePublish{readAt, topic})
	}
}

// endTurn records the turn's deliveries and publishes, once their connections are flushed.
func (t *deliveryLatencyMeter) endTurn() {
	if len(t.arrivals) == 0 && len(t.publishes) == 0 {
		return
	}
	now := t.now()
	for i := range t.arrivals {
		a := &t.arrivals[i]
		t.chains[a.topic][a.partition] = arrivalChain{}
		if a.sentCount > 0 {
			t.stats.AddDeliveries(a.topic, now-a.committedAt, a.sentCount)
		}
	}
	for _, p := range t.publishes {
		t.stats.AddPublishes(p.topic, now-p.readAt, 1)
	}
	t.arrivals, t.publishes = t.arrivals[:0], t.publishes[:0]
}
