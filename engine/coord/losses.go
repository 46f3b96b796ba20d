package coord

import (
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Loss describes a partition that may have lost messages: their segments were deleted, and the copies that compaction
// or the timer store made are missing.
type Loss struct {
	Topic     string
	Partition uint16
	// Before is the sequence after the last message that may be missing.
	Before uint64
}

// lossReport lists the lost messages that this node discovered when it became leader.
type lossReport struct {
	trims     *localTrims
	published atomic.Pointer[[]Loss]
}

// Losses returns the partitions that have lost messages and have not been purged since. Only the leader knows them. Any
// goroutine may call it; the result is read-only.
func (c *Coordinator) Losses() []Loss { return c.lossReport.list() }

func (r *lossReport) list() []Loss {
	if all := r.published.Load(); all != nil {
		return *all
	}
	return nil
}

// findLosses compares the committed trims with the data that recovery has found, and logs and publishes the losses. It
// must run before readers learn of the trims. It returns the losses that still have to be recorded in a trim.Receipt.
// For each such partition, the result has the sequence after the last lost message.
func (r *lossReport) findLosses() (holes map[trim.Key]wal.Sequence) {
	l, loops := r.trims, r.trims.loopPauser.ensurePaused()
	holes = map[trim.Key]wal.Sequence{}
	missing := map[trim.Key]wal.Sequence{}
	for journal := range l.journalTrimStates {
		lost := loops.LostParcels(journal)
		if !l.hasPeers() {
			// A full follower removes parcels before its log has their purge or expiry; see fullDiskTrimmer. Without
			// peers, that commit never arrives.
			lost = append(lost, loops.TrimmedParcels(journal)...)
		}
		for _, row := range lost {
			k := parcelSourcePartition(row)
			if t := l.topicOf(k); t != nil &&
				row.Last < l.firstToKeep(t, k.Partition, l.stateCorrectedForLosses(t, k.Partition)) {
				missing[k] = max(missing[k], row.Last+1)
			}
		}
	}
	var all []Loss
	clear(l.salvage.lostBefore)
	l.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		k := l.partitionKey(t, partition)
		lostBefore := max(s.LostBefore, missing[k])
		oldest, last := loops.PartitionBounds(t.ID, partition)
		lacksParcels := s.LacksParcels(l.hasPeers()) && !delivery.IsHiddenTopic(t.Name)
		parcelsUnreadable := s.PreparedFirstSeq > s.CommittedFirstSeq &&
			!l.hasPeers() && !l.canServeParcels(t, partition)
		if oldest > l.firstToKeep(t, partition, s) && (parcelsUnreadable || (lacksParcels && t.Settings.Compacted())) {
			holes[k], lostBefore = oldest, max(lostBefore, oldest)
		}
		if lostBefore > s.LogStart && !l.hasPeers() && !delivery.IsHiddenTopic(t.Name) {
			l.salvage.recordLoss(t, partition, lostBefore)
			if !t.Settings.Compacted() && lostBefore > s.LostBefore { // the timer store's rows do not record a loss
				holes[k] = lostBefore
			}
		}
		if lacksParcels && last+1 < s.CommittedFirstSeq {
			lostBefore = max(lostBefore, s.CommittedFirstSeq)
		}
		if lostBefore > s.LogStart {
			all = append(all, Loss{t.Name, partition, uint64(lostBefore)})
			l.opts.Logger.Error("messages are lost: this node has neither their segments nor their compacted or delayed copies",
				logevent.MessagesLost.Attr(), "topic", t.Name, "partition", partition, "before", uint64(lostBefore))
		}
	})
	r.published.Store(&all)
	return holes
}

// forgetRemovedLosses forgets the losses whose messages have since been purged, have expired or were deleted.
func (r *lossReport) forgetRemovedLosses() {
	if len(r.list()) == 0 {
		return
	}
	r.trims.salvage.releaseKeptFiles()
	r.published.Store(new(slices.DeleteFunc(slices.Clone(r.list()), func(loss Loss) bool {
		t := r.trims.meta.TopicByName(loss.Topic)
		return t == nil || uint64(r.trims.stateCorrectedForLosses(t, loss.Partition).LogStart) >= loss.Before
	})))
}
