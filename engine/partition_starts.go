package engine

import (
	"sync"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// partitionStarts caches the first sequence of each trimmed partition, so that any goroutine can get it without I/O.
type partitionStarts struct {
	mu       sync.RWMutex
	byStream map[wal.StreamID]partitionStart
}

type partitionStart struct {
	incarnation   uint64
	firstSequence wal.Sequence
}

func (b *partitionStarts) raiseFirstSequence(id wal.StreamID, incarnation uint64, first wal.Sequence) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byStream == nil {
		b.byStream = map[wal.StreamID]partitionStart{}
	}
	if old := b.byStream[id]; old.incarnation != incarnation || old.firstSequence < first {
		b.byStream[id] = partitionStart{incarnation, first}
	}
}

// FirstSequence returns the lowest sequence of a partition that neither retention nor a purge has removed. Any
// goroutine may call it.
func (e *Engine) FirstSequence(t *port.Topic, partition uint16) uint64 {
	if t.Settings.Compacted() {
		return e.coord.LogStart(t, partition)
	}
	e.partitionStarts.mu.RLock()
	defer e.partitionStarts.mu.RUnlock()
	if b := e.partitionStarts.byStream[partitionStream(t.ID, partition)]; b.incarnation == t.Incarnation {
		return max(uint64(b.firstSequence), 1)
	}
	return 1
}

func partitionStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}
