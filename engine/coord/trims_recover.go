package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/wal"
)

// SetJournalLost tells the coordinator that recovery found journal 0 missing. Call it after SetBounds. The files of the
// metadata and of the ledger are flushed separately, so the node may now have a trim without its trim.Plan and its
// parcels.
func (c *Coordinator) SetJournalLost() { c.trims.reconstructLostPlans() }

// SetFirstStored tells the coordinator that a partition's oldest segment begins at the sequence first, which is later
// than SetBounds has said. That is so after a lost journal, whose checkpoint table knew of the trims.
func (c *Coordinator) SetFirstStored(topic, partition uint16, first wal.Sequence) {
	if !c.trims.hasPeers() { // otherwise the gap is repaired
		c.trims.firstStored[trim.Key{Topic: topic, Partition: partition}] = first
	}
}

// storedBounds returns the first and the last sequence that a partition's segments really have.
func (l *localTrims) storedBounds(topic, partition uint16) (oldest, last wal.Sequence) {
	oldest, last = l.loopPauser.ensurePaused().PartitionBounds(topic, partition)
	return max(oldest, l.firstStored[trim.Key{Topic: topic, Partition: partition}]), last
}

// reconstructLostPlans creates a trim.Plan for each trim whose plan may have been lost. Without a plan the trim would
// not wait for parcels, and could delete the only copy of messages. With the reconstructed plan, it deletes segments
// only as far as parcels replace them or they are already gone.
func (l *localTrims) reconstructLostPlans() {
	loops := l.loopPauser.ensurePaused()
	copiedBefore := map[trim.Key]wal.Sequence{}
	for journal := range l.journalTrimStates {
		onlyInSegments := map[compact.ParcelRow]bool{} // lost parcels whose messages the segments still have
		for _, row := range loops.MissingParcels(journal) {
			oldest, _ := l.storedBounds(row.Topic, row.Partition)
			onlyInSegments[row] = oldest > 0 && oldest <= row.First
		}
		for _, hidden := range []string{port.CompactedTopic, port.TimerTopic} {
			for row := range loops.ParcelRows(journal, hidden) {
				k := parcelSourcePartition(row)
				if t := l.topicOf(k); t != nil && uint64(row.Last) < t.First(k.Partition) && !onlyInSegments[row] {
					copiedBefore[k] = max(copiedBefore[k], row.Last+1)
				}
			}
		}
	}
	l.reconstructedPlans = map[trim.Key]trim.Plan{}
	hasTimerTopic := l.meta.TopicByName(port.TimerTopic) != nil
	l.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		k := l.partitionKey(t, partition)
		oldest, last := l.storedBounds(t.ID, partition)
		hasSegments := last >= max(oldest, 1)
		// Only a partition in journal 0 can have lost every trace of its parcels. In any other journal, the
		// trim.Receipt that records them would have survived.
		mayHaveTimerParcels := hasTimerTopic && t.Settings.Retention.Limited() && l.journalOf(t.ID, partition) == 0 &&
			hasSegments
		mayBeConditional := s.HasPlan() || t.Settings.Compacted() ||
			delivery.IsHiddenTopic(t.Name) || mayHaveTimerParcels
		safeFirst := max(s.UnconditionalFirstSeq, s.LogStart, copiedBefore[k], oldest, 1) // a receipt may allow more
		if mayBeConditional && s.FirstToKeepWithoutParcels() == s.CommittedFirstSeq && safeFirst < s.CommittedFirstSeq {
			l.reconstructedPlans[k] = trim.Plan{
				PreviousFirstSeq: safeFirst, TargetFirstSeq: s.CommittedFirstSeq,
				UnconditionalFirstSeq: safeFirst, LogStart: s.LogStart,
			}
		}
	})
}
