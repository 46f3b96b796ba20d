package engine

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/shard"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// futureTimestampTolerance is how far ahead a timestamp may be without being reported. Such an error soon ends by
	// itself.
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

// futureTimestampScanner finds and logs those topics. Any goroutine may call its methods.
type futureTimestampScanner struct {
	log *slog.Logger

	mu              sync.Mutex
	newestMsByShard map[int]map[string]uint64 // the newest timestamp by topic name
}

// scan asks every shard. The results arrive later.
func (f *futureTimestampScanner) scan(e *Engine) {
	limitMs := e.wallMs() + uint64(futureTimestampTolerance.Milliseconds())
	for i, s := range e.shards {
		s.FindFuture(limitMs, func(found []shard.FuturePartition) {
			newest := map[string]uint64{}
			for _, p := range found {
				if t, ok := e.coord.Registry().Topic(p.Topic); ok && !delivery.IsHidden(t.Name) {
					newest[t.Name] = max(newest[t.Name], p.NewestMs)
				}
			}
			f.replaceShardTimestamps(i, newest)
		})
	}
}

func (f *futureTimestampScanner) replaceShardTimestamps(shard int, newest map[string]uint64) {
	f.mu.Lock()
	known := f.newestMsByTopic()
	if f.newestMsByShard == nil {
		f.newestMsByShard = map[int]map[string]uint64{}
	}
	f.newestMsByShard[shard] = newest
	f.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		if known[name] == 0 {
			f.log.Warn("a topic has timestamps in the future, so retention by age cannot remove its new messages; "+
				"see docs/operating/troubleshooting.md#a-clock-is-wrong", logevent.ClockFutureTimestamps.Attr(),
				"topic", name, "newest", time.UnixMilli(int64(newest[name])).UTC())
		}
	}
}

// newestMsByTopic returns the newest timestamps over all shards. The caller holds mu.
func (f *futureTimestampScanner) newestMsByTopic() map[string]uint64 {
	all := map[string]uint64{}
	for _, topics := range f.newestMsByShard {
		for name, ms := range topics {
			all[name] = max(all[name], ms)
		}
	}
	return all
}

// list returns the topics, sorted by name.
func (f *futureTimestampScanner) list() (topics []FutureTopic) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := f.newestMsByTopic()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		topics = append(topics, FutureTopic{name, time.UnixMilli(int64(all[name])).UTC()})
	}
	return topics
}
