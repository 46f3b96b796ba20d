package coord

import (
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/wal"
)

// parcelSalvage protects the remaining copies of messages whose parcels were lost on a node without peers. Such copies
// may still be in the partition's segments, in the files that a catch-up has set aside, or in older parcels.
type parcelSalvage struct {
	trims *localTrims
	// rewinds has the partitions whose start was moved back, so that they serve the lost parcels' messages from their
	// segments again. An entry stays until a new trim.Receipt has recorded that start.
	rewinds map[trim.Key]startRewind
	// lostBefore has, for each partition with lost messages, the sequence after the last of them. The partition and the
	// hidden topic with its parcels keep their files until the partition's log start reaches that sequence.
	lostBefore map[trim.Key]wal.Sequence
	// lossesWithoutExpiry marks the partitions that lost delayed messages of which the timer store has no record.
	// Nothing says when those messages would have expired, so retention must not clear such a loss.
	lossesWithoutExpiry map[trim.Key]bool
}

func newParcelSalvage(l *localTrims) parcelSalvage {
	return parcelSalvage{
		trims: l, rewinds: map[trim.Key]startRewind{}, lostBefore: map[trim.Key]wal.Sequence{},
		lossesWithoutExpiry: map[trim.Key]bool{},
	}
}

// startRewind moves a partition's start back to rewoundFirstSeq, which is earlier than the partition's stored
// trim.Receipt says.
type startRewind struct {
	storedReceipt   trim.Receipt
	rewoundFirstSeq wal.Sequence
}

// FindLostParcels looks for lost parcels on a node without peers, and serves their messages from the segments again
// where it can. It returns true if that is impossible for some parcel. Call it after the last replay and after
// SetJournalLost. pending has the rounds of all journals that are not applied yet; they are not kept.
func (c *Coordinator) FindLostParcels(pending []*wal.Round) bool {
	if c.trims.hasPeers() || c.nodeStatus.quarantineReason != "" {
		return false
	}
	pendingLast := map[wal.StreamID]wal.Sequence{}
	for _, r := range pending {
		for i := range r.Entries {
			pendingLast[r.Entries[i].Stream] = r.Entries[i].Last()
		}
	}
	for journal := range c.trims.journalTrimStates {
		c.trims.salvage.salvageJournal(journal, pendingLast)
	}
	return len(c.trims.salvage.lostBefore) > 0
}

// Salvageable reports whether a partition's files may hold messages whose parcels are lost. Call it after
// FindLostParcels.
func (c *Coordinator) Salvageable(topic, partition uint16) bool {
	return c.trims.salvage.mustKeepFiles(c.meta.Topic(topic), partition)
}

// parcelTopicOf returns the name of the hidden topic that has a topic's parcels.
func parcelTopicOf(t *metadata.Topic) string {
	if t.Settings.Compacted() {
		return port.CompactedTopic
	}
	return port.TimerTopic
}

// salvageJournal finds the partitions of a journal that have lost a parcel which readers need. If possible, such a
// partition serves the messages from its segments again. Otherwise its loss is recorded, so that it keeps its files.
// pendingLast has each stream's last sequence in the rounds that are not applied yet.
func (v *parcelSalvage) salvageJournal(journal int, pendingLast map[wal.StreamID]wal.Sequence) {
	l := v.trims
	lost := map[trim.Key][]compact.ParcelRow{}
	for _, row := range l.loopPauser.ensurePaused().MissingParcels(journal) {
		t := l.topicOf(parcelSourcePartition(row))
		if t == nil {
			continue
		}
		id, known := v.hiddenTopicStream(journal, parcelTopicOf(t))
		s := l.stateCorrectedForLosses(t, row.Partition)
		if known && row.RecordSeq > pendingLast[id] &&
			s.LogStart <= row.Last && row.Last < s.FirstToKeepAsLeader(false) {
			lost[parcelSourcePartition(row)] = append(lost[parcelSourcePartition(row)], row)
		}
	}
	// A segment must not be served again once the node has forgotten which of its Kafka transactions were aborted. The
	// call below moves each partition's first sequence past such segments, so that tryServeFromSegments does not go
	// back to them.
	if len(lost) > 0 {
		l.loopPauser.ensurePaused().KafkaTransactions().StartFollowing()
	}
	for k, rows := range lost {
		if !v.tryServeFromSegments(k, rows) {
			for _, row := range rows {
				v.lostBefore[k] = max(v.lostBefore[k], row.Last+1)
			}
		}
	}
}

// hiddenTopicStream returns a journal's partition of a hidden topic.
func (v *parcelSalvage) hiddenTopicStream(journal int, hidden string) (wal.StreamID, bool) {
	if t := v.trims.meta.TopicByName(hidden); t != nil {
		for i := range t.Partitions {
			if v.trims.journalOf(t.ID, i) == journal {
				return wal.StreamID{Kind: wal.Messages, Topic: t.ID, Partition: i}, true
			}
		}
	}
	return wal.StreamID{}, false
}

// tryServeFromSegments moves a partition's start back to before its lost parcels, and reports whether that was
// possible. The segments must reach back that far. They must also have the messages of the intact parcels after the new
// start, because readers stop using those parcels.
func (v *parcelSalvage) tryServeFromSegments(k trim.Key, lost []compact.ParcelRow) bool {
	l, t := v.trims, v.trims.topicOf(k)
	s := l.stateCorrectedForLosses(t, k.Partition)
	needed, isLost := lost[0].First, map[wal.Sequence]bool{}
	for _, row := range lost {
		needed, isLost[row.First] = min(needed, row.First), true
	}
	oldest, last := l.storedBounds(t.ID, k.Partition)
	first := max(oldest, s.FirstToKeepWithoutParcels(), s.LostBefore)
	for row := range l.loopPauser.ensurePaused().ParcelRows(l.journalOf(t.ID, k.Partition), parcelTopicOf(t)) {
		switch {
		case parcelSourcePartition(row) != k || isLost[row.First] || row.Last >= s.FirstToKeepAsLeader(false):
		case row.Last < needed:
			first = max(first, row.Last+1)
		case row.Last > last:
			return false
		}
	}
	if first > max(needed, s.LogStart) || first > last {
		return false
	}
	v.rewinds[k] = startRewind{l.storedTrimState(t, k.Partition).Receipt, first}
	return true
}

// effectiveReceipt returns the trim receipt to use for a partition. That is the stored one, unless the partition's
// start was moved back; see parcelSalvage.rewinds. Such a rewind is dropped once the stored receipt has changed.
func (v *parcelSalvage) effectiveReceipt(k trim.Key, stored trim.Receipt) trim.Receipt {
	if r, ok := v.rewinds[k]; ok && r.storedReceipt == stored {
		// Setting PreparedFirstSeq makes the trim look interrupted, so the leader commits a new receipt.
		return trim.Receipt{
			ReleasedBefore: r.rewoundFirstSeq, PreparedFirstSeq: r.rewoundFirstSeq, LostBefore: stored.LostBefore,
		}
	}
	delete(v.rewinds, k)
	return stored
}

// recordLoss records that a partition has lost messages before the sequence end. The partition then keeps its files,
// because they may still hold those messages.
func (v *parcelSalvage) recordLoss(t *metadata.Topic, partition uint16, end wal.Sequence) {
	k := v.trims.partitionKey(t, partition)
	v.lostBefore[k] = end
	v.lossesWithoutExpiry[k] = !t.Settings.Compacted() && !v.hasTimerParcelBefore(k, end)
}

// hasTimerParcelBefore reports whether the timer store lists a parcel of partition k whose last sequence is less than
// end. It returns false while the metadata lacks the timer store's hidden topic.
func (v *parcelSalvage) hasTimerParcelBefore(k trim.Key, end wal.Sequence) bool {
	l := v.trims
	if l.meta.TopicByName(port.TimerTopic) == nil {
		return false
	}
	for row := range l.loopPauser.ensurePaused().ParcelRows(l.journalOf(k.Topic, k.Partition), port.TimerTopic) {
		if parcelSourcePartition(row) == k && row.Last < end {
			return true
		}
	}
	return false
}

// lossNeedsPurge reports whether a partition has lost messages whose expiry time is unknown. Retention that spares
// delayed messages must not trim such a partition, because that would clear the loss.
func (v *parcelSalvage) lossNeedsPurge(t *metadata.Topic, partition uint16) bool {
	k := v.trims.partitionKey(t, partition)
	return v.lostBefore[k] != 0 && v.lossesWithoutExpiry[k]
}

// mustKeepFiles reports whether a partition must keep its files because they may hold lost messages. A partition of a
// hidden topic must do so if it stores the parcels of a partition that has lost messages.
func (v *parcelSalvage) mustKeepFiles(t *metadata.Topic, partition uint16) bool {
	l := v.trims
	if !delivery.IsHiddenTopic(t.Name) {
		return v.lostBefore[l.partitionKey(t, partition)] != 0
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(v.lostBefore)), func(k trim.Key) bool {
		owner := l.topicOf(k)
		return owner != nil && parcelTopicOf(owner) == t.Name &&
			l.journalOf(k.Topic, k.Partition) == l.journalOf(t.ID, partition)
	})
}

// releaseKeptFiles stops keeping files for lost messages that have since been purged, have expired or were deleted.
func (v *parcelSalvage) releaseKeptFiles() {
	l, before := v.trims, len(v.lostBefore)
	maps.DeleteFunc(v.lostBefore, func(k trim.Key, end wal.Sequence) bool {
		t := l.topicOf(k)
		return t == nil || l.stateCorrectedForLosses(t, k.Partition).LogStart >= end
	})
	if len(v.lostBefore) < before && l.nodeStatus.isLeader() {
		l.reapplyAll()
	}
}
