package coord

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/wal"
)

// maxTrimsPerCommit is the most partitions that one commit trims. Each adds up to 52 bytes to the record.
const maxTrimsPerCommit = 2048

// trimWriter commits a leader's trims, in the steps that package trim describes.
type trimWriter struct {
	nodeStatus        *nodeStatus
	meta              *metadata.State
	metaLog           *metaLog
	loopPauser        *loopPauser
	changes           *topicChanges
	localTrims        *localTrims
	lossReport        *lossReport
	postToCoordinator func(func()) // runs a function on the coordinator's goroutine

	// jobQueues has the trim jobs of each topic, in order. The first job of each queue is running.
	jobQueues map[*metadata.Topic][]*trimJob
	// unrecordedLosses has the losses that are not stored in a trim.Receipt yet. Each value is the sequence after the
	// partition's last lost message.
	unrecordedLosses map[trim.Key]wal.Sequence
	// noCleanupNeeded is false while a trim may have been interrupted between its steps, or a deleted topic may still
	// have trim rows in the ledgers. cleanUpInterruptedTrims then runs at nextCleanupAt.
	noCleanupNeeded bool
	nextCleanupAt   time.Duration
}

// trimJob commits the trims of several partitions of one topic together. Its requests are sorted by partition.
type trimJob struct {
	topic            *metadata.Topic
	requests         []trim.Request
	statesAfterSteps [][4]trim.State // for each request: the state after each of its four commit steps
	done             func(error)
}

// becomeLeader looks for lost messages, then tells readers where each partition begins and what it has lost.
func (w *trimWriter) becomeLeader() {
	w.localTrims.stopWatchingTrimRows()
	w.unrecordedLosses = w.lossReport.findLosses()
	w.localTrims.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		s.LostBefore = max(s.LostBefore, w.unrecordedLosses[w.localTrims.partitionKey(t, partition)])
		w.localTrims.publishFirstSequence(t, partition, s)
	})
}

// commitTrimRequests commits and applies trims of t, which must be sorted by partition. done is called once, possibly
// before commitTrimRequests returns. After an error, some of the trims may still have taken effect.
func (w *trimWriter) commitTrimRequests(t *metadata.Topic, moves []trim.Request, done func(error)) {
	needsPlan := func(m trim.Request) bool {
		return m.LogStart < m.FirstToKeep || w.localTrims.stateCorrectedForLosses(t, m.Partition).HasPlan()
	}
	switch {
	case len(moves) == 0:
		done(nil)
	case len(moves) > maxTrimsPerCommit:
		w.commitTrimRequests(t, moves[:maxTrimsPerCommit], func(err error) {
			if err != nil {
				done(err)
				return
			}
			w.postToCoordinator(func() { w.commitTrimRequests(t, moves[maxTrimsPerCommit:], done) })
		})
	case t.Settings.Compacted() || len(w.jobQueues[t]) > 0 || slices.ContainsFunc(moves, needsPlan):
		w.enqueueJob(&trimJob{topic: t, requests: moves, done: done})
	default:
		w.commitUnconditional(t, moves, done)
	}
}

// requestForRemoval returns the trim request with which retention or a purge removes the messages before the sequence
// first. If the timer store has parcels before that sequence, the log start advances only to the oldest of them,
// because their delayed messages remain.
func (w *trimWriter) requestForRemoval(t *metadata.Topic, partition uint16, first wal.Sequence) trim.Request {
	m := trim.Request{Partition: partition, FirstToKeep: first}
	if !delivery.IsHiddenTopic(t.Name) { // a hidden topic's records may have been moved, not discarded
		m.LogStart = w.loopPauser.ensurePaused().RangesWithoutParcels(t.ID, partition, first)[0].To
	}
	return m
}

// commitRemoval commits trims that remove messages, for retention or a purge. The list found has the new first sequence
// of each partition; entries that would remove nothing are skipped. The trims are first announced to the delivery
// loops, so that no new group starts among the messages that are being removed.
func (w *trimWriter) commitRemoval(t *metadata.Topic, found []wal.Beginning, done func(error)) {
	var moves []trim.Request
	for _, b := range found {
		s := w.localTrims.stateCorrectedForLosses(t, b.Partition)
		startMatters := t.Settings.Compacted() || (s.LostBefore > s.LogStart && !delivery.IsHiddenTopic(t.Name))
		if b.First > w.localTrims.firstToKeep(t, b.Partition, s) || (startMatters && b.First > max(s.LogStart, 1)) {
			moves = append(moves, w.requestForRemoval(t, b.Partition, b.First))
			w.loopPauser.ensurePaused().AnnounceTrim(t.ID, b.Partition, b.First)
		}
	}
	slices.SortFunc(moves, func(a, b trim.Request) int { return cmp.Compare(a.Partition, b.Partition) })
	w.commitTrimRequests(t, moves, func(err error) {
		for _, m := range moves {
			if err != nil && w.topicExists(t) {
				w.loopPauser.ensurePaused().CancelTrim(t.ID, m.Partition, m.FirstToKeep)
			}
		}
		done(err)
	})
}

// onParcelsPurged lets the store delete the trimmed segments that were waiting for the purged parcels to be flushed.
func (w *trimWriter) onParcelsPurged(t *metadata.Topic) {
	if w.checkCanPropose(t) != nil {
		return
	}
	l := w.localTrims
	for i := range t.Partitions {
		if s := l.stateCorrectedForLosses(t, i); s.HasPlan() && l.topicIDs.journalHasSameIncarnation(t.ID, i) {
			l.removeSegments(t, i, s)
		}
	}
}

// recordLogStarts commits the log start of each partition of a topic whose compaction has just been turned on. Until
// now the log started where the segments do. Compaction trims segments without moving the log start, so that has to be
// stored separately.
func (w *trimWriter) recordLogStarts(t *metadata.Topic) {
	var moves []trim.Request
	for i := range t.Partitions {
		if first := w.localTrims.firstToKeep(t, i, w.localTrims.stateCorrectedForLosses(t, i)); first > 1 {
			moves = append(moves, trim.Request{Partition: i, LogStart: first})
		}
	}
	// An error is ignored. Readers then merely see a gap at the beginning of the log.
	w.commitTrimRequests(t, moves, func(error) {})
}

func (w *trimWriter) topicExists(t *metadata.Topic) bool {
	return w.meta.Topic(t.ID) == t && !w.changes.deletingTopicIDs[t.ID]
}

// checkCanPropose returns why nothing may be proposed for a topic, or nil.
func (w *trimWriter) checkCanPropose(t *metadata.Topic) error {
	if !w.topicExists(t) {
		return errUnknownTopic(t.Name)
	}
	return cmp.Or(w.nodeStatus.checkLeader(), w.nodeStatus.checkWritable())
}

// commitUnconditional commits trims that do not depend on parcels. They need only one mutation of the metadata, and no
// trim.Plan or trim.Receipt.
func (w *trimWriter) commitUnconditional(t *metadata.Topic, moves []trim.Request, done func(error)) {
	m := &metadata.TopicTrimmed{Topic: t.ID}
	for _, move := range moves {
		m.Parts = append(m.Parts, metadata.TrimmedPart{Partition: move.Partition, First: uint64(move.FirstToKeep)})
	}
	err := w.checkCanPropose(t)
	if err == nil {
		err = w.metaLog.propose(m, func(err error) {
			if err == nil {
				w.localTrims.applyMutation(m)
			}
			done(err)
		})
	}
	if err != nil {
		done(err)
	}
}

func (w *trimWriter) enqueueJob(job *trimJob) {
	w.jobQueues[job.topic] = append(w.jobQueues[job.topic], job)
	if len(w.jobQueues[job.topic]) == 1 {
		w.startJob(job)
	}
}

func (w *trimWriter) startJob(job *trimJob) {
	for _, m := range job.requests {
		m.LostBefore = w.unrecordedLosses[w.localTrims.partitionKey(job.topic, m.Partition)]
		job.statesAfterSteps = append(job.statesAfterSteps,
			w.localTrims.stateCorrectedForLosses(job.topic, m.Partition).
				StatesAfterCommitSteps(m, w.localTrims.hasPeers()))
	}
	w.commitStep(job, 0, nil)
}

// commitStep commits step n of a job, counted from 0, in all the job's partitions. It then continues with the next
// step. err is the outcome of the previous step.
func (w *trimWriter) commitStep(job *trimJob, n int, err error) {
	t := job.topic
	if err != nil || n == len(job.statesAfterSteps[0]) {
		w.finishJob(job, err)
		return
	}
	if err := w.checkCanPropose(t); err != nil {
		w.finishJob(job, err)
		return
	}
	writes, mutation := make([]port.Write, len(w.localTrims.journalTrimStates)), &metadata.TopicTrimmed{Topic: t.ID}
	for i, m := range job.requests {
		switch key, current, s := w.localTrims.partitionKey(t, m.Partition),
			w.localTrims.stateCorrectedForLosses(t, m.Partition), job.statesAfterSteps[i][n]; {
		case s.Receipt != current.Receipt:
			s.Receipt.Put(&writes[w.localTrims.journalOf(t.ID, m.Partition)].Changes, key)
		case s.Plan != current.Plan:
			s.Plan.Put(&writes[0].Changes, key)
		case s.CommittedFirstSeq > current.CommittedFirstSeq:
			mutation.Parts = append(mutation.Parts,
				metadata.TrimmedPart{Partition: m.Partition, First: uint64(s.CommittedFirstSeq)})
		}
	}
	next := func(err error) { w.commitStep(job, n+1, err) }
	if len(mutation.Parts) == 0 {
		w.commitWrites(writes, next)
	} else if err := w.metaLog.propose(mutation, next); err != nil {
		next(err)
	}
}

// commitWrites commits each journal's write unless it is empty, and calls done with the first error.
func (w *trimWriter) commitWrites(writes []port.Write, done func(error)) {
	var failure error
	// The extra count keeps done from running before every write has been proposed.
	outstanding := 1
	onWriteDone := func(err error) {
		failure = cmp.Or(failure, err)
		if outstanding--; outstanding == 0 {
			done(failure)
		}
	}
	for journal, loop := range w.loopPauser.ensurePaused().Loops() {
		write := &writes[journal]
		if write.Changes.Len() == 0 {
			continue
		}
		outstanding++
		write.AllowOnFullDisk = true
		write.Done = func(r *port.Refusal) {
			var err error
			if r != nil {
				err = r
			}
			w.postToCoordinator(func() { onWriteDone(err) })
		}
		if err := loop.ProposeTableWrite(write); err != nil {
			onWriteDone(err)
		}
	}
	onWriteDone(nil)
}

// finishJob applies whatever the job has committed, and starts the topic's next one.
func (w *trimWriter) finishJob(job *trimJob, err error) {
	t := job.topic
	for _, m := range job.requests {
		if w.meta.Topic(t.ID) == t && w.nodeStatus.checkLeader() == nil {
			w.localTrims.applyTrim(t, m.Partition)
		}
		if err == nil {
			delete(w.unrecordedLosses, w.localTrims.partitionKey(t, m.Partition))
		}
	}
	w.noCleanupNeeded = w.noCleanupNeeded && err == nil
	w.lossReport.forgetRemovedLosses()
	job.done(err)
	w.jobQueues[t] = w.jobQueues[t][1:]
	if len(w.jobQueues[t]) == 0 {
		delete(w.jobQueues, t)
	} else {
		w.postToCoordinator(func() { w.startJob(w.jobQueues[t][0]) })
	}
}

// tick completes or abandons interrupted trims, and returns when it is due again. It must run before the checks of
// retention and compaction, because those would drop the parcels that an interrupted trim needs.
func (w *trimWriter) tick() (next time.Duration, due bool) {
	if w.noCleanupNeeded || w.nodeStatus.checkWritable() != nil {
		return 0, false
	}
	if w.nodeStatus.leaseNow >= w.nextCleanupAt {
		w.noCleanupNeeded, w.nextCleanupAt = true, w.nodeStatus.leaseNow+trimRetryInterval
		w.cleanUpInterruptedTrims()
	}
	return w.nextCleanupAt, !w.noCleanupNeeded
}

// cleanUpInterruptedTrims completes or abandons interrupted trims, records newly found losses, and deletes the trim
// rows of deleted topics.
func (w *trimWriter) cleanUpInterruptedTrims() {
	moves := map[*metadata.Topic][]trim.Request{}
	w.localTrims.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, s trim.State) {
		if w.unrecordedLosses[w.localTrims.partitionKey(t, partition)] != 0 ||
			!s.IsSettled(w.localTrims.hasPeers()) {
			moves[t] = append(moves[t], trim.Request{Partition: partition})
		}
	})
	for _, t := range w.meta.Topics() {
		for batch := range slices.Chunk(moves[t], maxTrimsPerCommit) {
			w.enqueueJob(&trimJob{topic: t, requests: batch, done: func(error) {}})
		}
	}
	w.deleteStaleRows()
}

// deleteStaleRows deletes the trim.Plan and trim.Receipt rows of partitions that no longer exist, at most
// maxTrimsPerCommit in one call.
func (w *trimWriter) deleteStaleRows() {
	writes, deleted := make([]port.Write, len(w.localTrims.journalTrimStates)), 0
	for journal, loop := range w.loopPauser.ensurePaused().Loops() {
		for _, table := range []ledger.TableID{trim.PlanTable, trim.ReceiptTable} {
			for row := range loop.Table(table).All() {
				switch k := trim.ParseKey(row); {
				case w.localTrims.topicOf(k) != nil:
				case deleted == maxTrimsPerCommit:
					w.noCleanupNeeded = false
				default:
					deleted++
					writes[journal].Changes.Delete(table, []byte(row))
					w.localTrims.forgetLogStart(k)
				}
			}
		}
	}
	w.commitWrites(writes, func(err error) { w.noCleanupNeeded = w.noCleanupNeeded && err == nil })
}

// onTopicDeleted forgets the losses of a deleted topic. If the topic may have trim rows in the ledgers, it also
// schedules their deletion.
func (w *trimWriter) onTopicDeleted() {
	w.lossReport.forgetRemovedLosses()
	w.noCleanupNeeded = w.noCleanupNeeded && w.loopPauser.ensurePaused().Loops()[0].Table(trim.PlanTable).Len() == 0
}
