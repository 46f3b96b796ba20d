package coord

import (
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// parcelSalvage protects the remaining copies of messages whose parcels were lost on a node without peers. Such copies
// may still be in the partition's segments, in the files that a catch-up has set aside, or in older parcels.
type parcelSalvage struct {
	trims *localTrims
	// rewinds has the partitions whose start was moved back, so that they serve the lost parcels' messages from their
	// segments again. An entry stays until a new receipt has recorded that start.
	rewinds map[trim.Key]receiptRewind
	// lostBefore has, for each partition with lost messages, the sequence after the last of them. The partition and the
	// hidden topic with its parcels keep their files until the partition's log start reaches that sequence.
	lostBefore map[trim.Key]wal.Sequence
	// undatedLosses marks the losses of delayed messages for which the timer store has no parcel. Nothing says when
	// those messages would have expired, so retention must not end such a loss.
	undatedLosses map[trim.Key]bool
}

func newParcelSalvage(l *localTrims) parcelSalvage {
	return parcelSalvage{
		trims: l, rewinds: map[trim.Key]receiptRewind{}, lostBefore: map[trim.Key]wal.Sequence{},
		undatedLosses: map[trim.Key]bool{},
	}
}

// receiptRewind makes a partition begin at first, which is earlier than its stored receipt says.
type receiptRewind struct {
	stored trim.Receipt
	first  wal.Sequence
}

// FindLostParcels looks for lost parcels on a node without peers, and serves their messages from the segments again
// where it can. It returns true if that is impossible for some parcel. Call it after the last replay and after
// SetJournalLost. pending has the rounds of all journals that are not applied yet, and is borrowed.
func (c *Coordinator) FindLostParcels(pending []*wal.Round) bool {
	if c.trims.hasOtherCopies() || c.status.quarantineReason != "" {
		return false
	}
	pendingLast := map[wal.StreamID]wal.Sequence{}
	for _, r := range pending {
		for i := range r.Entries {
			pendingLast[r.Entries[i].Stream] = r.Entries[i].Last()
		}
	}
	for journal := range c.trims.journals {
		c.trims.salvage.salvageJournal(journal, pendingLast)
	}
	return len(c.trims.salvage.lostBefore) > 0
}

// Salvageable reports, after FindLostParcels, whether a partition's files may have messages of lost parcels.
func (c *Coordinator) Salvageable(topic, partition uint16) bool {
	return c.trims.salvage.keepsFiles(c.meta.Topic(topic), partition)
}

// parcelTopicOf returns the name of the hidden topic that has a topic's parcels.
func parcelTopicOf(t *metadata.Topic) string {
	if t.Settings.Compacted() {
		return compact.Topic
	}
	return delivery.TimerTopic
}

// salvageJournal finds the partitions of a journal that have lost a parcel in use. Each is rewound to its segments if
// possible, and otherwise keeps its files. pendingLast has each stream's last record in the rounds that are not applied
// yet.
func (v *parcelSalvage) salvageJournal(journal int, pendingLast map[wal.StreamID]wal.Sequence) {
	l := v.trims
	lost := map[trim.Key][]compact.Row{}
	for _, row := range l.loops.ensurePaused().MissingParcels(journal) {
		t := l.topicOf(parcelOwner(row))
		if t == nil {
			continue
		}
		id, known := v.hiddenStream(journal, parcelTopicOf(t))
		s := l.correctedState(t, row.Partition)
		if known && row.At > pendingLast[id] && s.Start <= row.Last && row.Last < s.LeaderFirst(false) {
			lost[parcelOwner(row)] = append(lost[parcelOwner(row)], row)
		}
	}
	// A segment must not be served again once the node has forgotten which of its transactions were aborted. Follow
	// moves each partition's first sequence past such segments, so that tryRewind does not go back to them.
	if len(lost) > 0 {
		l.loops.ensurePaused().KafkaTransactions().Follow()
	}
	for k, rows := range lost {
		if !v.tryRewind(k, rows) {
			for _, row := range rows {
				v.lostBefore[k] = max(v.lostBefore[k], row.Last+1)
			}
		}
	}
}

// hiddenStream returns a journal's partition of a hidden topic.
func (v *parcelSalvage) hiddenStream(journal int, hidden string) (wal.StreamID, bool) {
	if t := v.trims.meta.TopicByName(hidden); t != nil {
		for i := range t.Partitions {
			if v.trims.journalOf(t.ID, i) == journal {
				return wal.StreamID{Kind: wal.Messages, Topic: t.ID, Partition: i}, true
			}
		}
	}
	return wal.StreamID{}, false
}

// tryRewind moves a partition's start back to before its lost parcels, and reports whether that was possible. The
// segments must reach back that far. They must also have the messages of the intact parcels after the new start,
// because readers stop using those parcels.
func (v *parcelSalvage) tryRewind(k trim.Key, lost []compact.Row) bool {
	l, t := v.trims, v.trims.topicOf(k)
	s := l.correctedState(t, k.Partition)
	needed, isLost := lost[0].First, map[wal.Sequence]bool{}
	for _, row := range lost {
		needed, isLost[row.First] = min(needed, row.First), true
	}
	oldest, last := l.loops.ensurePaused().Extent(t.ID, k.Partition)
	first := max(oldest, s.UnconditionalFirst(), s.Lost)
	for row := range l.loops.ensurePaused().ParcelRows(l.journalOf(t.ID, k.Partition), parcelTopicOf(t)) {
		switch {
		case parcelOwner(row) != k || isLost[row.First] || row.Last >= s.LeaderFirst(false):
		case row.Last < needed:
			first = max(first, row.Last+1)
		case row.Last > last:
			return false
		}
	}
	if first > max(needed, s.Start) || first > last {
		return false
	}
	v.rewinds[k] = receiptRewind{l.storedState(t, k.Partition).Receipt, first}
	return true
}

// effectiveReceipt returns the receipt of a partition's rewind, or else the stored one. It drops the rewind once the
// stored receipt has changed.
func (v *parcelSalvage) effectiveReceipt(k trim.Key, stored trim.Receipt) trim.Receipt {
	if r, ok := v.rewinds[k]; ok && r.stored == stored {
		// Prepared makes the state unsettled, so the leader commits a new receipt.
		return trim.Receipt{Released: r.first, Prepared: r.first, Lost: stored.Lost}
	}
	delete(v.rewinds, k)
	return stored
}

// recordLoss makes a partition keep its files, because they may hold its lost messages before end.
func (v *parcelSalvage) recordLoss(t *metadata.Topic, partition uint16, end wal.Sequence) {
	k := v.trims.partitionKey(t, partition)
	v.lostBefore[k] = end
	v.undatedLosses[k] = !t.Settings.Compacted() && !v.hasTimerParcelBefore(k, end)
}

// hasTimerParcelBefore reports whether the timer store lists a parcel of partition k that ends before end. It returns
// false while the metadata lacks the timer store's hidden topic.
func (v *parcelSalvage) hasTimerParcelBefore(k trim.Key, end wal.Sequence) bool {
	l := v.trims
	if l.meta.TopicByName(delivery.TimerTopic) == nil {
		return false
	}
	for row := range l.loops.ensurePaused().ParcelRows(l.journalOf(k.Topic, k.Partition), delivery.TimerTopic) {
		if parcelOwner(row) == k && row.Last < end {
			return true
		}
	}
	return false
}

// awaitsPurge reports whether a partition has a loss that retention must not end.
func (v *parcelSalvage) awaitsPurge(t *metadata.Topic, partition uint16) bool {
	k := v.trims.partitionKey(t, partition)
	return v.lostBefore[k] != 0 && v.undatedLosses[k]
}

// keepsFiles reports whether a partition must keep its files because they may hold lost messages. That includes the
// hidden partition with the parcels of a partition that has a loss.
func (v *parcelSalvage) keepsFiles(t *metadata.Topic, partition uint16) bool {
	l := v.trims
	if !delivery.IsHidden(t.Name) {
		return v.lostBefore[l.partitionKey(t, partition)] != 0
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(v.lostBefore)), func(k trim.Key) bool {
		owner := l.topicOf(k)
		return owner != nil && parcelTopicOf(owner) == t.Name &&
			l.journalOf(k.Topic, k.Partition) == l.journalOf(t.ID, partition)
	})
}

// releaseFiles stops keeping files for lost messages that have since been purged, have expired or were deleted.
func (v *parcelSalvage) releaseFiles() {
	l, before := v.trims, len(v.lostBefore)
	maps.DeleteFunc(v.lostBefore, func(k trim.Key, end wal.Sequence) bool {
		t := l.topicOf(k)
		return t == nil || l.correctedState(t, k.Partition).Start >= end
	})
	if len(v.lostBefore) < before && l.status.isLeader() {
		l.reapplyAll()
	}
}
