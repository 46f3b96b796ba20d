package engine

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// futureTimestampTolerance is how far in the future a timestamp may be without being reported. A smaller lead is
	// harmless, because the clock soon passes it.
	futureTimestampTolerance = time.Minute
	// futureTimestampScanInterval is how often the partitions are checked.
	futureTimestampScanInterval = 10 * time.Second
)

// FutureTopic is a topic in which a wrong clock has left a timestamp in the future. New messages of that partition get
// the same timestamp, and retention by age removes none of them before that time.
type FutureTopic struct {
	Name string
	// Newest is the latest timestamp in any of its partitions.
	Newest time.Time
}

// futureTimestampScanner finds and logs the topics that have timestamps in the future. Any goroutine may call its
// methods.
type futureTimestampScanner struct {
	log *slog.Logger

	mu      sync.Mutex
	byShard map[int]futurePartitionsByTopic
}

// futurePartitionsByTopic has the partitions with future timestamps, by topic name.
type futurePartitionsByTopic map[string][]shard.FutureDatedPartition

// startScan asks every shard for its partitions with timestamps in the future. The results are recorded asynchronously.
func (f *futureTimestampScanner) startScan(e *Engine) {
	limitMs := e.wallMs() + uint64(futureTimestampTolerance.Milliseconds())
	for i, s := range e.shards {
		s.FindFutureDated(limitMs, func(found []shard.FutureDatedPartition) {
			topics := futurePartitionsByTopic{}
			for _, p := range found {
				if t, ok := e.coord.Registry().Topic(p.Topic); ok && !delivery.IsHiddenTopic(t.Name) {
					topics[t.Name] = append(topics[t.Name], p)
				}
			}
			f.replaceShardTimestamps(i, topics)
		})
	}
}

func (f *futureTimestampScanner) replaceShardTimestamps(shard int, topics futurePartitionsByTopic) {
	f.mu.Lock()
	known := f.byShard[shard]
	if f.byShard == nil {
		f.byShard = map[int]futurePartitionsByTopic{}
	}
	f.byShard[shard] = topics
	f.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		if known[name] == nil {
			ids, newest := topics.summarize(name)
			f.log.Warn("a topic has timestamps in the future, so retention by age cannot remove its new messages; "+
				"see docs/operating/troubleshooting.md#a-clock-is-wrong", logevent.ClockFutureTimestamps.Attr(),
				"topic", name, "partitions", ids, "newest", newest)
		}
	}
}

// summarize returns a topic's partitions in ascending order, and their latest timestamp.
func (f futurePartitionsByTopic) summarize(topic string) (ids []uint16, newest time.Time) {
	var newestMs uint64
	for _, p := range f[topic] {
		ids, newestMs = append(ids, p.Partition), max(newestMs, p.NewestTimestampMs)
	}
	slices.Sort(ids)
	return ids, time.UnixMilli(int64(newestMs)).UTC()
}

// affectedTopics returns the topics that have future timestamps, sorted by name, and the affected partitions of each.
func (f *futureTimestampScanner) affectedTopics() (topics []FutureTopic, partitions map[string][]uint16) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := futurePartitionsByTopic{}
	for _, found := range f.byShard {
		for name, list := range found {
			all[name] = append(all[name], list...)
		}
	}
	partitions = map[string][]uint16{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		ids, newest := all.summarize(name)
		topics, partitions[name] = append(topics, FutureTopic{name, newest}), ids
	}
	return topics, partitions
}
