package coord

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// trimRetryInterval is how soon a follower checks again for missing parcels, and a leader retries a failed trim.
const trimRetryInterval = time.Second

// localTrims applies committed trims on this node. It deletes segments only if the node holds the parcels that replace
// them; package trim explains the rules.
type localTrims struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	store      port.Store
	loopPauser *loopPauser
	topicIDs   *topicIDs
	journalOf  port.Placement

	journalTrimStates []journalTrimState
	// retryAt is when a follower retries the trims that wait for parcels, or 0.
	retryAt time.Duration
	// metadataAheadOfPlans is set while the metadata's snapshot may contain trims whose trim.Plan rows have not arrived
	// yet. A plan marks a trim as needing parcels. Without it, the node would delete the segments without waiting for
	// those parcels.
	metadataAheadOfPlans bool
	// reconstructedPlans stands in for the trim plans that were lost with journal 0, until new ones are committed.
	reconstructedPlans map[trim.Key]trim.Plan
	salvage            parcelSalvage
	// firstStored has the sequences of Coordinator.SetFirstStored. Its keys have no incarnation.
	firstStored map[trim.Key]wal.Sequence

	logStartsMu sync.RWMutex
	logStarts   map[trim.Key]uint64 // see Coordinator.LogStart
}

// journalTrimState is what a follower tracks about one journal in order to apply trims.
type journalTrimState struct {
	// changedPartitions lists the partitions whose trim.Plan or trim.Receipt has changed. The journal's delivery loop
	// appends to it.
	changedPartitions []trim.Key
	// hasAllParcelRecords is set once this node has the record of every parcel that the ledger lists. It stays true,
	// because a record normally arrives with its row. A catch-up is the exception, which catchingUp covers.
	// checkedSinceLastRetry prevents another search for missing records before the next retry.
	hasAllParcelRecords, checkedSinceLastRetry bool
	// catchingUp is set until the journal's catch-up ends. Meanwhile any record may be missing.
	catchingUp bool
}

func (l *localTrims) partitionKey(t *metadata.Topic, partition uint16) trim.Key {
	return trim.Key{Topic: t.ID, Partition: partition, Incarnation: l.topicIDs.incarnation(t.ID)}
}

// topicOf returns the topic of a partition, or nil if the metadata lacks that partition or incarnation.
func (l *localTrims) topicOf(k trim.Key) *metadata.Topic {
	if t := l.meta.Topic(k.Topic); t != nil && k.Partition < t.Partitions &&
		k.Incarnation == l.topicIDs.incarnation(t.ID) {
		return t
	}
	return nil
}

// storedTrimState reads a partition's trim state from this node's metadata and ledgers, exactly as it is stored.
func (l *localTrims) storedTrimState(t *metadata.Topic, partition uint16) trim.State {
	loops := l.loopPauser.ensurePaused().Loops()
	partitionLoop := loops[0]
	if len(loops) > 1 {
		partitionLoop = loops[l.journalOf(t.ID, partition)]
	}
	return trim.LoadState(l.partitionKey(t, partition), wal.Sequence(t.First(partition)),
		loops[0].Table(trim.PlanTable), partitionLoop.Table(trim.ReceiptTable))
}

// stateCorrectedForLosses returns a partition's stored trim state, adjusted for any trim plans, parcels and metadata
// that this node has lost.
func (l *localTrims) stateCorrectedForLosses(t *metadata.Topic, partition uint16) trim.State {
	s := l.storedTrimState(t, partition)
	s.Receipt = l.salvage.effectiveReceipt(l.partitionKey(t, partition), s.Receipt)
	if plan := l.reconstructedPlans[l.partitionKey(t, partition)]; s.PreviousFirstSeq < plan.TargetFirstSeq {
		s.Plan = plan
	}
	if mutant.Is("trim-on-other-journal") {
		s.UnconditionalFirstSeq = s.CommittedFirstSeq
	}
	// Undo the release of segments if it belongs to a trim that the metadata lacks, no peer can supply that metadata,
	// and the parcels cannot be read without it.
	if s.ReleasedBefore > s.CommittedFirstSeq && !l.hasPeers() && !l.canServeParcels(t, partition) {
		// as if that trim had never been committed
		s.ReleasedBefore, s.PreparedFirstSeq = s.CommittedFirstSeq, s.ReleasedBefore
	}
	return s
}

// canServeParcels reports whether the metadata has the hidden topic and the settings that are needed to read a
// partition's parcels. They can be missing if the metadata lags behind the partition's journal.
func (l *localTrims) canServeParcels(t *metadata.Topic, partition uint16) bool {
	if t.Settings.Compacted() || t.Name == port.CompactedTopic {
		return l.meta.TopicByName(port.CompactedTopic) != nil
	}
	// The topic is not compacted according to the metadata. If it has a compaction parcel anyway, the metadata has
	// missed the change that turned compaction on.
	for row := range l.loopPauser.ensurePaused().ParcelRows(l.journalOf(t.ID, partition), port.CompactedTopic) {
		if parcelSourcePartition(row) == l.partitionKey(t, partition) {
			return false
		}
	}
	return l.meta.TopicByName(port.TimerTopic) != nil
}

// parcelSourcePartition returns the partition whose messages a parcel holds.
func parcelSourcePartition(row compact.ParcelRow) trim.Key {
	return trim.Key{Topic: row.Topic, Partition: row.Partition, Incarnation: row.Incarnation}
}

// forEachTrimmedPartition visits each partition that has any trim state. It skips a partition whose journal is at
// another incarnation of the topic id than the metadata. It visits none while the metadata is quarantined.
func (l *localTrims) forEachTrimmedPartition(visit func(*metadata.Topic, uint16, trim.State)) {
	if l.nodeStatus.quarantineReason != "" {
		return
	}
	for _, t := range l.meta.Topics() {
		for i := range t.Partitions {
			l.loopPauser.noteProgress()
			if s := l.stateCorrectedForLosses(t, i); s != (trim.State{CommittedFirstSeq: 1}) &&
				l.topicIDs.journalHasSameIncarnation(t.ID, i) {
				visit(t, i, s)
			}
		}
	}
}

// hasPeers reports whether this node has peers. If so, it can lead only when a majority elects it.
func (l *localTrims) hasPeers() bool { return !l.opts.hasNoPeers() }

// firstToKeep returns the sequence before which this node needs no segments.
func (l *localTrims) firstToKeep(t *metadata.Topic, partition uint16, s trim.State) wal.Sequence {
	switch {
	case !l.nodeStatus.isFollower:
		return s.FirstToKeepAsLeader(l.hasPeers())
	case s.ReleasedBefore > s.FirstToKeepWithoutParcels() && l.hasAllParcels(l.journalOf(t.ID, partition)):
		// Stop at CommittedFirstSeq. If the metadata has not seen a later trim, it may not know the hidden topic with
		// that trim's parcels, so the segments are still needed.
		return max(s.FirstToKeepWithoutParcels(), min(s.ReleasedBefore, s.CommittedFirstSeq))
	}
	return s.FirstToKeepWithoutParcels()
}

// hasAllParcels reports whether a follower has the record of every parcel in a journal. If one is missing after the
// catch-up has ended, it schedules a retry.
func (l *localTrims) hasAllParcels(journal int) bool {
	j := &l.journalTrimStates[journal]
	if j.catchingUp {
		return false
	}
	if !j.hasAllParcelRecords && !j.checkedSinceLastRetry {
		j.checkedSinceLastRetry, j.hasAllParcelRecords = true,
			len(l.loopPauser.ensurePaused().MissingParcels(journal)) == 0
	}
	if !j.hasAllParcelRecords && l.retryAt == 0 {
		l.retryAt = l.nodeStatus.leaseNow + trimRetryInterval
	}
	return j.hasAllParcelRecords
}

// publishFirstSequence tells readers where a partition's segments and its log begin. It returns the first sequence that
// the segments must keep.
func (l *localTrims) publishFirstSequence(t *metadata.Topic, partition uint16, s trim.State) wal.Sequence {
	first := l.firstToKeep(t, partition, s)
	if first > 1 {
		l.loopPauser.ensurePaused().SetFirstSequence(t.ID, partition, first)
	}
	l.publishLogStart(t, partition, s)
	return first
}

// publishLogStart tells readers how far a partition's messages were removed by retention and purges, or were lost.
func (l *localTrims) publishLogStart(t *metadata.Topic, partition uint16, s trim.State) {
	start := delivery.PartitionStartSeqs{RemovedBefore: s.LogStart, LostBefore: s.LostBefore}
	switch {
	case t.Settings.Compacted():
		start.ReportedStart = s.LogStart
		l.logStartsMu.Lock()
		l.logStarts[l.partitionKey(t, partition)] = uint64(s.LogStart)
		l.logStartsMu.Unlock()
	// Do not use the trim.Receipt here, because compaction does not move the log start. If compaction has just been
	// turned on, the receipt of its first pass can reach a follower before the setting does.
	default:
		start.ReportedStart = s.FirstToKeepWithoutParcels()
	}
	l.loopPauser.ensurePaused().RaiseLogStart(t.ID, partition, start)
}

// removeSegments tells readers where a partition begins, then deletes the segments that this node no longer needs. A
// follower does neither while trim plans may be missing; see localTrims.metadataAheadOfPlans.
func (l *localTrims) removeSegments(t *metadata.Topic, partition uint16, s trim.State) {
	if l.metadataAheadOfPlans && l.nodeStatus.isFollower {
		return
	}
	first := l.publishFirstSequence(t, partition, s)
	// Delete only what retention and purges have removed if the segments may hold the last copy of messages whose
	// parcels are lost. On a node without peers, that is so if the partition has a known loss. It is also so until the
	// node leads, because only then does it know all its losses.
	if !l.hasPeers() && (l.nodeStatus.isFollower || l.salvage.mustKeepFiles(t, partition)) {
		first = s.LogStart
	}
	if first > 1 {
		segmentDeletion{l, t, partition, first}.deleteForCommittedTrim(s)
	}
}

// applyTrim applies a commit that may have moved a partition's beginning. On a leader, the groups also drop their
// unfinished messages that were removed.
func (l *localTrims) applyTrim(t *metadata.Topic, partition uint16) {
	if !l.topicIDs.journalHasSameIncarnation(t.ID, partition) {
		return
	}
	l.removeSegments(t, partition, l.stateCorrectedForLosses(t, partition))
	if !l.nodeStatus.isFollower {
		l.loopPauser.ensurePaused().DropRemovedMessages(t.ID, partition)
	}
}

// applyMutation applies a trim that has been committed in the metadata.
func (l *localTrims) applyMutation(m *metadata.TopicTrimmed) {
	t := l.meta.Topic(m.Topic)
	if t == nil {
		return
	}
	l.opts.Logger.Debug("retention removed messages", logevent.RetentionRemoved.Attr(),
		"topic", t.Name, "partitions", len(m.Parts))
	for _, p := range m.Parts {
		l.applyTrim(t, p.Partition)
	}
}

// reapplyAll applies every committed trim again. That completes the trims that were postponed, and those that were
// interrupted before the store had deleted all their segments.
func (l *localTrims) reapplyAll() { l.forEachTrimmedPartition(l.removeSegments) }

// watchTrimRows makes a follower's delivery loops call wake when a trim.Plan or trim.Receipt row changes. The
// coordinator must then call applyChangedTrimRows.
func (l *localTrims) watchTrimRows(wake func()) {
	for i, loop := range l.loopPauser.ensurePaused().Loops() {
		j := &l.journalTrimStates[i]
		changed := func(key string, _ []byte) {
			j.changedPartitions = append(j.changedPartitions, trim.ParseKey(key))
			if len(j.changedPartitions) == 1 {
				wake()
			}
		}
		loop.Table(trim.PlanTable).Watch(changed)
		loop.Table(trim.ReceiptTable).Watch(changed)
	}
}

// stopWatchingTrimRows undoes watchTrimRows when the node becomes leader.
func (l *localTrims) stopWatchingTrimRows() {
	for i, loop := range l.loopPauser.ensurePaused().Loops() {
		l.journalTrimStates[i].changedPartitions = nil
		loop.Table(trim.PlanTable).Watch(nil)
		loop.Table(trim.ReceiptTable).Watch(nil)
	}
	l.retryAt = 0
}

// applyChangedTrimRows applies, on a follower, the trims of the partitions whose trim.Plan or trim.Receipt has changed.
func (l *localTrims) applyChangedTrimRows() {
	l.loopPauser.ensurePaused()
	for i := range l.journalTrimStates {
		changed := l.journalTrimStates[i].changedPartitions
		l.journalTrimStates[i].changedPartitions = nil
		for _, k := range changed {
			if t := l.topicOf(k); t == nil {
				l.forgetLogStart(k)
			} else if l.nodeStatus.quarantineReason == "" {
				l.applyTrim(t, k.Partition)
			}
		}
	}
}

// tick retries the trims that a follower has postponed, and returns when it is due again.
func (l *localTrims) tick() (next time.Duration, due bool) {
	if l.retryAt != 0 && l.nodeStatus.leaseNow >= l.retryAt {
		l.retryAt = 0
		for i := range l.journalTrimStates {
			l.journalTrimStates[i].checkedSinceLastRetry = false
		}
		l.reapplyAll()
	}
	return l.retryAt, l.retryAt != 0
}

func (l *localTrims) forgetLogStart(k trim.Key) {
	l.logStartsMu.Lock()
	defer l.logStartsMu.Unlock()
	delete(l.logStarts, k)
}

// LogStart returns the sequence before which retention and purges have removed the messages of a compacted partition.
// Any goroutine may call it.
func (c *Coordinator) LogStart(t *port.Topic, partition uint16) uint64 {
	return c.trims.logStart(trim.Key{Topic: t.ID, Partition: partition, Incarnation: t.Incarnation})
}

func (l *localTrims) logStart(k trim.Key) uint64 {
	l.logStartsMu.RLock()
	defer l.logStartsMu.RUnlock()
	return max(l.logStarts[k], 1)
}

// SetUnapplied tells the coordinator which data a cluster node has not applied. Call it after the last replay. pending
// has the rounds of journal 0 that are not known to be committed; they are not kept. unfinished says for each journal
// whether its catch-up was interrupted.
func (c *Coordinator) SetUnapplied(pending []*wal.Round, unfinished []bool) {
	for i := range c.trims.journalTrimStates {
		c.trims.journalTrimStates[i].catchingUp = unfinished[i]
	}
	c.trims.metadataAheadOfPlans = unfinished[0]
	var rec wal.Record
	for _, r := range pending {
		for i := range r.Entries {
			if e := &r.Entries[i]; e.Stream.Kind == wal.Metadata {
				wal.PeekRecord(r.Data(e), &rec)
				c.trims.metadataAheadOfPlans = c.trims.metadataAheadOfPlans ||
					uint64(rec.Sequence) <= c.meta.MutationID()
			}
		}
	}
}

// CatchupEnded tells the coordinator that a journal's catch-up, which SetUnapplied marked as unfinished, is complete.
// This is a separate call because a node learns that only after it has reopened the engine. Any goroutine may call it.
func (c *Coordinator) CatchupEnded(journal int) {
	c.mailbox.postFunc(func() {
		c.trims.journalTrimStates[journal].catchingUp = false
		if journal == 0 { // the sender took the snapshots of the metadata and of the plans together
			c.trims.metadataAheadOfPlans = false
		}
		c.trims.reapplyAll()
	})
}

// onPlansCaughtUp applies the trims that were postponed because their plans might be missing. Call it once the rounds
// of journal 0 have caught up with the metadata's snapshot.
func (l *localTrims) onPlansCaughtUp() {
	if l.metadataAheadOfPlans {
		l.metadataAheadOfPlans = false
		l.reapplyAll()
	}
}

// EachTrimmed calls the function do for every partition whose oldest messages are trimmed on this node. The argument
// first is the sequence at which the partition now begins; lower sequences must not be assigned to new messages. Call
// EachTrimmed after the last replay.
func (c *Coordinator) EachTrimmed(do func(topic, partition uint16, first wal.Sequence)) {
	c.trims.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		first := s.FirstToKeepLocally()
		if c.trims.metadataAheadOfPlans && (t.Settings.Compacted() || delivery.IsHiddenTopic(t.Name)) {
			first = max(s.UnconditionalFirstSeq, s.LogStart, s.ReleasedBefore)
		}
		_, last := c.pauser.ensurePaused().PartitionBounds(t.ID, partition)
		if last == 0 && !delivery.IsHiddenTopic(t.Name) && !c.nodeStatus.isFollower && s.LacksParcels(false) {
			// The partition has neither segments nor pending rounds, so nothing before the trim can be served.
			// lossReport reports the loss.
			first = s.CommittedFirstSeq
		}
		if first > 1 {
			do(t.ID, partition, first)
		}
	})
}
