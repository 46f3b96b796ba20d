package engine

import (
	"sync"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/wal"
)

// beginnings remembers where trimmed partitions begin, so that any goroutine can ask without a read.
type beginnings struct {
	mu  sync.RWMutex
	all map[wal.StreamID]beginning
}

type beginning struct {
	incarnation uint64
	first       wal.Sequence
}

func (b *beginnings) raise(id wal.StreamID, incarnation uint64, first wal.Sequence) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.all == nil {
		b.all = map[wal.StreamID]beginning{}
	}
	if old := b.all[id]; old.incarnation != incarnation || old.first < first {
		b.all[id] = beginning{incarnation, first}
	}
}

// FirstSequence returns the lowest sequence of a partition that retention and purges have left.
// For a compacted topic below feature level 4 it is 1. Any goroutine may call it.
func (e *Engine) FirstSequence(t *coord.Topic, partition uint16) uint64 {
	if t.Settings.Compacted() {
		return e.coord.LogStart(t, partition)
	}
	e.beginnings.mu.RLock()
	defer e.beginnings.mu.RUnlock()
	if b := e.beginnings.all[partitionStream(t.ID, partition)]; b.incarnation == t.Incarnation {
		return max(uint64(b.first), 1)
	}
	return 1
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}
