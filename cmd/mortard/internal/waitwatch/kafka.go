package waitwatch

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
)

const (
	// commitSlack is how old a message may be that a healthy consumer's commit does not cover.
	commitSlack = time.Second
	// maxEndMarks is how many earlier ends of a partition a group's position remembers.
	maxEndMarks = 16
)

// kafkaTracker finds the waits of Kafka groups. The broker knows only their committed offsets, which trail a healthy
// consumer by its commit interval. A group with members therefore counts as slow only if a new commit leaves old
// messages behind, or if no usual interval explains its lag.
type kafkaTracker struct {
	// positions has the partitions that lag.
	positions map[queueKey]kafkaPosition
	// readAt is when the last reading began.
	readAt time.Duration
	// readers has the groups with a member on each partition that an open transaction holds.
	readers map[queueKey][]string
}

type kafkaPosition struct {
	committed int64
	// ends has earlier ends of the partition that the group has not reached, oldest first.
	ends []endMark
}

type endMark struct {
	offset int64
	at     time.Duration
}

// observe adds the waits of groups, which were read between began and ended, to sample. It returns the number of their
// partitions.
func (k *kafkaTracker) observe(
	groups []stat.KafkaGroup, sample *waits.Sample, began, ended time.Duration,
) (partitions int) {
	stableEnds := stableEndsOf(sample)
	next := kafkaTracker{positions: map[queueKey]kafkaPosition{}, readAt: began, readers: map[queueKey][]string{}}
	for g, t := range stat.KafkaPositions(groups) {
		partitions += len(t.Partitions)
		cause, _ := g.CauseIn(t)
		sum := waits.Held{Subject: cause.Subject(t.Topic, g.Group)}
		for _, p := range t.Partitions {
			// A group that has passed the stable end reads uncommitted messages.
			where := queueKey{topic: t.Topic, partition: p.Partition}
			if end, held := stableEnds[where]; held && p.Member != "" && p.Committed <= end {
				next.readers[where] = append(next.readers[where], g.Group)
				p.End = end
			}
			lag, isLagging := lagOf(p)
			if !isLagging {
				continue
			}
			if len(next.positions) == waits.MaxHeld {
				sample.Truncated = true
				continue
			}
			key := queueKey{topic: t.Topic, group: g.Group, partition: p.Partition}
			position, waited := k.positions[key].advance(p, k.readAt, ended)
			next.positions[key] = position
			if cause != stat.CauseConsumers || lag > stat.LateAfter {
				waited = max(lag, began-position.ends[0].at)
			}
			if waited > 0 {
				sum.Messages += p.Lag
				sum.Overdue, sum.Age = max(sum.Overdue, waited), max(sum.Age, lag)
			}
		}
		if sum.Messages > 0 {
			sample.Add(sum)
		}
	}
	*k = next
	return partitions
}

// lagOf returns a group's lag in a partition, or 0 while that is unknown. Only the offsets then say whether it lags.
func lagOf(p stat.KafkaPartition) (lag time.Duration, isLagging bool) {
	if p.LagMs == nil {
		return 0, p.Lag > 0 && p.Committed < p.End
	}
	return time.Duration(*p.LagMs) * time.Millisecond, *p.LagMs > 0
}

// stableEndsOf returns the first offset that an open transaction holds in each such partition.
func stableEndsOf(sample *waits.Sample) map[queueKey]int64 {
	ends := map[queueKey]int64{}
	for _, h := range sample.Held {
		if h.Kind == stat.CauseTransaction.Wait {
			ends[queueKey{topic: h.Topic, partition: h.Partition}] = int64(h.Oldest) - 1
		}
	}
	return ends
}

// advance returns the position after a reading at now. If a commit since lastReadAt has left old messages behind, it
// also returns how long those had waited at least.
func (pos kafkaPosition) advance(
	p stat.KafkaPartition, lastReadAt, now time.Duration,
) (_ kafkaPosition, waited time.Duration) {
	ends := slices.DeleteFunc(pos.ends, func(m endMark) bool { return m.offset <= p.Committed })
	if len(ends) > 0 && p.Committed > pos.committed && lastReadAt-ends[0].at > commitSlack {
		waited = lastReadAt - ends[0].at
	}
	if n := len(ends); n == 0 || (n < maxEndMarks && ends[n-1].offset < p.End) {
		ends = append(ends, endMark{p.End, now})
	}
	return kafkaPosition{p.Committed, ends}, waited
}

// nameBlockedGroups repeats each wait for an open transaction for the Kafka groups that read its partition.
func (k *kafkaTracker) nameBlockedGroups(sample *waits.Sample) {
	named := map[queueKey]bool{}
	for i, h := range sample.Held {
		where := queueKey{topic: h.Topic, partition: h.Partition}
		if h.Kind != stat.CauseTransaction.Wait || named[where] {
			continue
		}
		named[where] = true
		for _, group := range k.readers[where] {
			h.Group = group
			if sample.Held[i].Group == "" {
				sample.Held[i] = h
			} else {
				sample.Add(h)
			}
		}
	}
}
