package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Beginning is an entry in the list with which a leader tells a follower what it has removed. It gives the first
// remaining sequence of a partition. If the topic's id was reused, an extra entry comes before it: that entry's
// Partition is protocol.AnyPartition, and its First is the topic's incarnation.
//
// A list may start with entries whose Topic is 0. Each four of these entries encode one
// removedRange, which a follower deletes only if it needs nothing in or before that range. A list may therefore be
// split only at multiples of four.
type Beginning struct {
	Topic, Partition uint16
	First            wal.Sequence
}

// removedRange is a range of a partition's sequences that the leader has removed without keeping any of its messages in
// parcels. In a hidden topic, the range's records may have been moved instead of discarded.
type removedRange struct {
	trim.Key
	delivery.SequenceRange
}

const entriesPerRemovedRange = 4

// appendTo appends the four entries that encode v. The peer protocol does not allow a First of 0, so the incarnation is
// stored plus 1, and the unused First of the second entry is 1.
func (v removedRange) appendTo(list []Beginning) []Beginning {
	return append(list, Beginning{0, v.Topic, wal.Sequence(v.Incarnation + 1)}, Beginning{0, v.Partition, 1},
		Beginning{First: v.From}, Beginning{First: v.To})
}

// fullDiskTrimmer frees disk space on a follower whose disk is full, by applying trims that the leader reports
// directly. The follower cannot wait for those trims to arrive in its log, because they may come after messages for
// which it has no space.
type fullDiskTrimmer struct{ *localTrims }

// Beginnings lists the ranges that retention and purges have removed; see Beginning. It passes the list to the function
// do, which runs on the coordinator's goroutine and may keep the list.
func (c *Coordinator) Beginnings(do func([]Beginning)) {
	c.mailbox.postFunc(func() { do(fullDiskTrimmer{c.trims}.encodeRemovedRanges()) })
}

// Relieve frees a follower's disk space by deleting the ranges in list, which comes from Beginnings on the leader. The
// follower keeps the segments whose parcels it lacks. Relieve takes ownership of list.
func (c *Coordinator) Relieve(list []Beginning) {
	c.mailbox.postFunc(func() { fullDiskTrimmer{c.trims}.deleteRemovedRanges(list) })
}

// encodeRemovedRanges encodes the ranges that the leader has removed, as described at Beginning. It returns nil on a
// follower.
func (r fullDiskTrimmer) encodeRemovedRanges() []Beginning {
	if !r.nodeStatus.isLeader() {
		return nil
	}
	var conditional, plain []Beginning
	r.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		key, first, hidden := r.partitionKey(t, partition), s.FirstToKeepLocally(), delivery.IsHiddenTopic(t.Name)
		ranges := r.loopPauser.ensurePaused().RangesWithoutParcels(t.ID, partition, first)
		if mutant.Is("trim-ahead-of-parcels") {
			ranges[0].To = first
		} else if t.Settings.Compacted() {
			ranges[0].To = s.LogStart
		}
		for i, removed := range ranges {
			if removed.From < removed.To && (i > 0 || hidden || t.Settings.Compacted()) {
				conditional = removedRange{key, removed}.appendTo(conditional)
			}
		}
		if hidden || ranges[0].To <= 1 {
			return
		}
		if key.Incarnation != 0 {
			plain = append(plain, Beginning{t.ID, protocol.AnyPartition, wal.Sequence(key.Incarnation)})
		}
		plain = append(plain, Beginning{t.ID, partition, ranges[0].To})
	})
	return append(conditional, plain...)
}

// decodeRemovedRanges is the reverse of encodeRemovedRanges. For a compacted topic it uses only the ranges that are
// encoded as four entries. It ignores that topic's single entries, because a leader of an earlier release also reports
// compaction's trims in those.
func (r fullDiskTrimmer) decodeRemovedRanges(list []Beginning) (found []removedRange) {
	for ; len(list) >= entriesPerRemovedRange && list[0].Topic == 0; list = list[entriesPerRemovedRange:] {
		key := trim.Key{Topic: list[0].Partition, Partition: list[1].Partition, Incarnation: uint64(list[0].First - 1)}
		found = append(found, removedRange{key, delivery.SequenceRange{From: list[2].First, To: list[3].First}})
	}
	for i, b := range list {
		key := trim.Key{Topic: b.Topic, Partition: b.Partition}
		if i > 0 && list[i-1].Partition == protocol.AnyPartition {
			key.Incarnation = uint64(list[i-1].First)
		}
		if t := r.topicOf(key); t != nil && !t.Settings.Compacted() {
			found = append(found, removedRange{key, delivery.SequenceRange{From: 1, To: b.First}})
		}
	}
	return found
}

// deleteRemovedRanges deletes a follower's segments in the ranges that the leader has removed.
func (r fullDiskTrimmer) deleteRemovedRanges(list []Beginning) {
	if !r.nodeStatus.isFollower || r.nodeStatus.quarantineReason != "" {
		return
	}
	var hidden []removedRange
	removedBefore := map[trim.Key]wal.Sequence{}
	for _, v := range r.decodeRemovedRanges(list) {
		switch t := r.topicOf(v.Key); {
		case t == nil:
		case delivery.IsHiddenTopic(t.Name):
			hidden = append(hidden, v)
		case v.From == 1:
			removedBefore[v.Key] = v.To
			segmentDeletion{r.localTrims, t, v.Partition, v.To}.deleteOnLeaderReport(v.From)
		// Only a prefix can be deleted, so this node must hold the parcels for everything before the range.
		case !r.metadataAheadOfPlans &&
			v.From <= r.firstToKeep(t, v.Partition, r.stateCorrectedForLosses(t, v.Partition)):
			segmentDeletion{r.localTrims, t, v.Partition, v.To}.deleteOnLeaderReport(v.From)
		}
	}
	for _, v := range hidden {
		r.trimHiddenTopic(v, removedBefore)
	}
}

// trimHiddenTopic deletes the oldest records of a hidden topic, up to the first parcel that this node still needs. A
// parcel is not needed if its topic was deleted, or if it ends before its partition's entry in removedBefore.
func (r fullDiskTrimmer) trimHiddenTopic(v removedRange, removedBefore map[trim.Key]wal.Sequence) {
	if !r.topicIDs.journalHasSameIncarnation(v.Topic, v.Partition) ||
		!r.hasAllParcels(r.journalOf(v.Topic, v.Partition)) {
		return
	}
	_, last := r.loopPauser.ensurePaused().PartitionBounds(v.Topic, v.Partition)
	first := min(v.To, last+1)
	for row := range r.loopPauser.ensurePaused().ParcelRows(
		r.journalOf(v.Topic, v.Partition), r.meta.Topic(v.Topic).Name,
	) {
		if row.Last >= removedBefore[parcelSourcePartition(row)] &&
			!r.meta.IncarnationDeleted(row.Topic, row.Incarnation) {
			first = min(first, row.RecordSeq)
		}
	}
	if first > 1 {
		segmentDeletion{r.localTrims, r.meta.Topic(v.Topic), v.Partition, first}.
			deleteParcelsOnLeaderReport(removedBefore)
	}
}
