package engine

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

func (e *Engine) addQuarantined(r ...wal.QuarantineReport) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.quarantineReports = append(e.quarantineReports, r...)
	e.rebuildQuarantinedPartitionSet()
}

// onDamageFound quarantines a stream in which a running store has found damage. For a partition, a cluster node is
// notified so that it can repair it.
func (e *Engine) onDamageFound(journal int, r wal.QuarantineReport) {
	e.addQuarantined(r)
	if c := e.opts.member; c != nil && r.Stream.Kind == wal.Messages {
		c.OnLogDamaged(journal)
	}
}

// liftQuarantine ends the quarantine of one journal's partitions whose topics have been deleted.
func (e *Engine) liftQuarantine(journal int, deleted func(topic uint16) bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.quarantineReports = slices.DeleteFunc(e.quarantineReports, func(q wal.QuarantineReport) bool {
		return q.Stream.Kind == wal.Messages && deleted(q.Stream.Topic) &&
			e.shardIndex(q.Stream.Topic, q.Stream.Partition) == journal
	})
	e.rebuildQuarantinedPartitionSet()
}

// rebuildQuarantinedPartitionSet replaces the set of quarantined partitions that the event loops read. The caller holds
// mu.
func (e *Engine) rebuildQuarantinedPartitionSet() {
	unserved := map[wal.StreamID]struct{}{}
	for i := range e.quarantineReports {
		if id := e.quarantineReports[i].Stream; id.Kind == wal.Messages {
			unserved[id] = struct{}{}
		}
	}
	e.quarantinedPartitions.Store(&unserved)
}

// isQuarantined reports whether a partition's files are damaged. Any goroutine may call it.
func (e *Engine) isQuarantined(topic, partition uint16) bool {
	unserved := e.quarantinedPartitions.Load()
	if unserved == nil {
		return false
	}
	_, is := (*unserved)[partitionStream(topic, partition)]
	return is
}

// checkRepairable returns an error that wraps wal.ErrCorrupt if a cluster node cannot repair its partitions one by one,
// and must resync all its data instead. Rebuilding a partition needs a checkpoint. No checkpoint is possible while the
// metadata is quarantined or the deduplication state is lost.
func (e *Engine) checkRepairable() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dedupRecoveryErr != nil {
		return fmt.Errorf("%w: producer deduplication state: %w", wal.ErrCorrupt, e.dedupRecoveryErr)
	}
	i := slices.IndexFunc(e.quarantineReports, isMetadataQuarantine)
	if i < 0 || !slices.ContainsFunc(e.quarantineReports, func(q wal.QuarantineReport) bool {
		return !isMetadataQuarantine(q)
	}) {
		return nil
	}
	return fmt.Errorf("%w: the metadata and partitions are quarantined: %s",
		wal.ErrCorrupt, e.quarantineReports[i].Cause)
}
