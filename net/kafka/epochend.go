package kafka

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// epochSearch finds where an epoch ends from the epochs of a partition's records, which never fall. Restored leaders
// start above the epochs of the lost records, so their first record marks where the restored partition ended.
type epochSearch struct {
	ctx       context.Context
	c         *conn
	extent    *partitionExtent
	errorCode int16
}

// endOf returns the offset at which a leader epoch ends. A consumer whose last record has that epoch, and whose
// position is beyond that offset, has read records that a restore has lost.
func (s *epochSearch) endOf(epoch uint32) (offset int64, code int16) {
	c, e, base := s.c, s.extent, s.c.LeaderEpochBase()
	switch {
	case epoch < base: // from before this secondary was restored
		return api.KafkaClusterMembership(&c.View).Restore.End(e.topic.Route.ID, int(e.partition)), 0
	case epoch == base: // no leader has had this epoch; it marks an offset that was committed without one
	case epoch >= c.LeaderEpoch():
	case c.View.Epoch <= backup.SkippedEpochs:
		// The data was never restored. Consumers read only committed records, which no election removes.
	default:
		first := s.firstSequenceAfter(epoch - base)
		return int64(first) - 1, s.errorCode
	}
	return int64(e.committedSequence), 0
}

// truncationPoint returns where a leader epoch ends in the partition of a finished read.
func truncationPoint(c *conn, r *engine.Read, epoch uint32) (offset int64, code int16) {
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	s := epochSearch{ctx: ctx, c: c, extent: &partitionExtent{
		topic: r.Topic, partition: r.Partition, oldestSequence: r.Result.Oldest, committedSequence: r.Extent.End,
	}}
	return s.endOf(epoch)
}

// firstSequenceAfter returns the sequence of the first record whose epoch is above the given one, or else the sequence
// after the last. A gap before that record counts as part of the earlier epoch, because a consumer may have read its
// messages before compaction removed them.
func (s *epochSearch) firstSequenceAfter(epoch uint32) uint64 {
	// Records before low have at most that epoch. Those from high on have later ones, and the first begins at found.
	low, high := s.extent.oldestSequence, s.extent.committedSequence+1
	found := high
	// After an election the answer is near the end, where records are still in memory. So the steps start small.
	for step := uint64(1); low < high && s.errorCode == 0; step *= 4 {
		step = min(step, (high-low+1)/2)
		probe := high - step
		switch r, ok := s.firstRecordIn(probe, high); {
		case !ok:
			high = probe
		case r.Epoch <= epoch:
			low = r.Last + 1
		default:
			found = max(r.First, low)
			high = min(probe, found)
		}
	}
	return found
}

// firstRecordIn returns the first record that has a sequence from `from` up to, but excluding, end.
func (s *epochSearch) firstRecordIn(from, end uint64) (_ record.StoredRange, ok bool) {
	for from < end && s.errorCode == 0 {
		if s.ctx.Err() != nil {
			s.errorCode = api.ErrRequestTimedOut
			break
		}
		r := engine.Read{
			Topic: s.extent.topic, Partition: s.extent.partition, From: from, MaxBytes: 1, Wait: time.Second,
			Uncommitted: true,
		}
		s.c.readAndWait(&r)
		first, found := record.FirstRange(r.Records)
		r.Release()
		if found {
			return first, first.First < end
		}
		from, s.errorCode = max(from, r.Result.Next, r.Result.Oldest), readErrorCode(r.Code)
	}
	return record.StoredRange{}, false
}
