package coord

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Loss describes a partition that may have lost messages. Either their segments were deleted, and the copies that
// compaction or the timer store made are missing, or the partition ends before messages that a group has reached.
type Loss struct {
	Topic     string
	Partition uint16
	// Before is the sequence after the last message that may be missing.
	Before uint64
	// After is the partition's last message if only later ones are missing, and otherwise 0.
	After uint64
}

// lossReport lists the lost messages that this node discovered when it became leader.
type lossReport struct {
	trims     *localTrims
	published atomic.Pointer[[]Loss]
	// lostJournals has the journals that recovery found missing. The value is true if no record of the journal's ledger
	// is left either.
	lostJournals map[int]bool
}

// NoteMissingJournal tells the coordinator that recovery found a journal missing. Call it after the last replay.
func (c *Coordinator) NoteMissingJournal(journal int) {
	c.lossReport.lostJournals[journal] = !c.pauser.ensurePaused().HasLedgerRecords(journal)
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
		oldest, last := l.storedBounds(t.ID, partition)
		lacksParcels := s.LacksParcels(l.hasPeers()) && !delivery.IsHiddenTopic(t.Name)
		parcelsUnreadable := s.PreparedFirstSeq > s.CommittedFirstSeq &&
			!l.hasPeers() && !l.canServeParcels(t, partition)
		lacksCopies := lacksParcels && (t.Settings.Compacted() || r.mayLackDelayedCopies(k, oldest))
		if (oldest > l.firstToKeep(t, partition, s) && (parcelsUnreadable || lacksCopies)) ||
			(oldest > 1 && r.mayHaveForgottenParcels(t, partition, s)) {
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
			all = append(all, Loss{Topic: t.Name, Partition: partition, Before: uint64(lostBefore)})
			l.opts.Logger.Error("messages are lost: this node has neither their segments nor their compacted or delayed copies",
				logevent.MessagesLost.Attr(), "topic", t.Name, "partition", partition, "before", uint64(lostBefore))
		}
	})
	r.published.Store(&all)
	return holes
}

// mayLackDelayedCopies reports whether delayed messages may be gone from a partition whose segments were removed up to
// the sequence oldest without a trim.Receipt. A full follower does that to ranges without delayed messages, but only
// after a parcel that it has.
func (r *lossReport) mayLackDelayedCopies(k trim.Key, oldest wal.Sequence) bool {
	l := r.trims
	_, journalLost := r.lostJournals[l.journalOf(k.Topic, k.Partition)]
	return !l.hasPeers() && (journalLost || !l.salvage.hasTimerParcelBefore(k, oldest))
}

// mayHaveForgottenParcels reports whether a trimmed partition may have had parcels of which no trace is left, because
// the ledgers with its trim.Plan and its trim.Receipt are lost.
func (r *lossReport) mayHaveForgottenParcels(t *metadata.Topic, partition uint16, s trim.State) bool {
	l := r.trims
	if l.hasPeers() || !r.lostJournals[0] || !r.lostJournals[l.journalOf(t.ID, partition)] {
		return false
	}
	keepsCopies := t.Settings.Compacted() || !t.Settings.Retention.Unread
	return keepsCopies && s.CommittedFirstSeq > 1 && !delivery.IsHiddenTopic(t.Name) &&
		l.meta.TopicByName(parcelTopicOf(t)) != nil
}

// addRewinds logs and publishes the losses that only the groups' cursors reveal. Nothing records them, because new
// messages take their sequences, so the report ends with the next start.
func (r *lossReport) addRewinds(rewinds []delivery.Rewind) {
	all := slices.Clone(r.list())
	known := len(all)
	indexes := make(map[Loss]int, known) // by topic and partition
	for i, loss := range all {
		indexes[Loss{Topic: loss.Topic, Partition: loss.Partition}] = i
	}
	for _, rewind := range rewinds {
		loss := Loss{Topic: r.trims.meta.Topic(rewind.Topic).Name, Partition: rewind.Partition}
		i, listed := indexes[loss]
		if !listed {
			i, indexes[loss] = len(all), len(all)
			loss.After = uint64(rewind.Last)
			all = append(all, loss)
		}
		if i >= known { // leave a range that must be purged as it is
			all[i].Before = max(all[i].Before, uint64(rewind.Reached)+1)
		}
	}
	slices.SortFunc(all[known:], func(a, b Loss) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, loss := range all[known:] {
		r.trims.opts.Logger.Error("messages are lost: the partition ends before messages that a group has reached",
			logevent.MessagesLost.Attr(), "topic", loss.Topic, "partition", loss.Partition, "before", loss.Before,
			"after", loss.After)
	}
	r.published.Store(&all)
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
