package delivery

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxParcels bounds the parcels of a journal. At the limit, segments with delayed messages are kept instead of
	// copied.
	maxParcels = 1 << 18
	// maxParcelCopyTime is how long a parcelCopyJob may run. After that time the trim is shortened, so that it removes
	// no delayed message that has not been copied.
	maxParcelCopyTime = 20 * time.Second
	// maxDeletesPerWrite is the most rows that one write deletes.
	maxDeletesPerWrite = 4096
)

var (
	errTooManyParcels       = fmt.Errorf("the shard's timer store has reached its limit of %d blocks of delayed messages", maxParcels)
	errDelayedBatchTooLarge = errors.New("a delayed batch is too large to be copied")
	errNoTimerTopic         = errors.New("topic " + TimerTopic + " does not exist yet")
)

// timerStore manages the parcels of delayed messages in one journal, on the leader. It runs its tasks one at a time, in
// order, and each task has at most one write in flight.
type timerStore struct {
	journal        int
	maxParcelBytes int
	log            *slog.Logger
	clock          *turnTime
	topics         topicSource
	journalOf      func(topic, partition uint16) int
	parts          *partitionTable
	// ensurePartition looks up a partition of this journal, and adds it to parts on first use.
	ensurePartition func(topic, id uint16) *partition
	tableWriter     *tableWriter
	diskReads       *logread.Store
	scanner         *logread.DelayedScanner

	timerTopicPartition   *partition // this journal's partition of TimerTopic; nil until that topic exists
	timerTopicIncarnation uint64
	// unusedRowKeys has the row keys of unused parcels. Those rows are deleted before anything else is written.
	unusedRowKeys []string
	tasks         container.Deque[func()] // the queued tasks, of which the first is running
	warnedAt      time.Duration
}

func (ts *timerStore) enqueueTask(task func()) {
	ts.tasks.Push(task)
	if ts.tasks.Len() == 1 {
		task()
	}
}

func (ts *timerStore) endTask() {
	ts.tasks.Pop()
	if ts.tasks.Len() > 0 {
		(*ts.tasks.Front())()
	}
}

// takeWarningPermit rate-limits the log: it reports true at most once an hour.
func (ts *timerStore) takeWarningPermit() bool {
	if ts.warnedAt != 0 && ts.clock.monotonicNow-ts.warnedAt < time.Hour {
		return false
	}
	ts.warnedAt = max(ts.clock.monotonicNow, 1)
	return true
}

func (ts *timerStore) useTimerTopic(id uint16) {
	t, _ := ts.topics.Topic(id)
	for i := range t.Partitions {
		if ts.journalOf(id, i) == ts.journal {
			ts.timerTopicPartition, ts.timerTopicIncarnation = ts.ensurePartition(id, i), t.Incarnation
			ts.diskReads.TimerStoreStream, ts.timerTopicPartition.HoldsParcels = ts.timerTopicPartition.Stream, true
			return
		}
	}
}

// dropParcels removes the matching parcels from p and queues their rows for deletion. It reports whether any matched.
func (ts *timerStore) dropParcels(p *partition, matches func(*parcel) bool) bool {
	before := len(p.parcels)
	p.parcels = slices.DeleteFunc(p.parcels, func(pc *parcel) bool {
		if !matches(pc) {
			return false
		}
		ts.unusedRowKeys = append(ts.unusedRowKeys, string(pc.key()))
		return true
	})
	return len(p.parcels) < before
}

// deleteUnusedRows deletes the rows of dropped parcels.
func (ts *timerStore) deleteUnusedRows(then func(error)) {
	n := min(len(ts.unusedRowKeys), maxDeletesPerWrite)
	if n == 0 {
		ts.unusedRowKeys = nil
		then(nil)
		return
	}
	w := &port.Write{AllowOnFullDisk: true}
	for _, key := range ts.unusedRowKeys[:n] {
		w.Changes.Delete(parcelTable, []byte(key))
	}
	port.ProposeThen(ts.tableWriter.Propose, w, func(err error) {
		if err != nil {
			then(err)
			return
		}
		ts.unusedRowKeys = ts.unusedRowKeys[n:]
		ts.deleteUnusedRows(then)
	})
}

// writeParcel commits a parcel's records and its row, and then sets pc.recordSeq. The parameter reclaims is true if the
// write is part of a task that frees more space than it takes. Such a write may use the reserve of a full disk.
func (ts *timerStore) writeParcel(pc *parcel, records []byte, reclaims bool, then func(error)) {
	key := pc.key()
	if ts.timerTopicPartition == nil {
		then(errNoTimerTopic)
		return
	}
	w := &port.Write{ReclaimsSpace: reclaims && !port.DisksOf(ts.tableWriter.journals).FreeSpace(ts.journal).PeersFull}
	w.Changes.Put(parcelTable, key, pc.value())
	w.Messages = []port.WriteMessage{{
		Topic: ts.timerTopicPartition.topic, Partition: ts.timerTopicPartition.id,
		Incarnation: ts.timerTopicIncarnation,
		Record:      wal.Record{Value: records}, SequenceOffset: w.Changes.Len() - 8,
	}}
	port.ProposeThen(ts.tableWriter.Propose, w, func(err error) {
		if err == nil {
			value, _ := ts.tableWriter.Table(parcelTable).Get(key)
			stored, _ := decodeParcel(string(key), value)
			pc.recordSeq = stored.recordSeq
		}
		then(err)
	})
}

// parcelCopyJob copies the delayed records that the trim of one topic would remove from one journal.
type parcelCopyJob struct {
	store       *timerStore
	topic       Topic
	trimTargets []wal.Beginning
	// rangesToCopy are ordered by partition and then oldest first.
	rangesToCopy []wal.DelayedRange
	deadline     time.Duration
	done         func([]wal.Beginning)

	// trimmedMessageCount counts the messages that the trim removes, and copiedMessageCount those in its parcels.
	trimmedMessageCount, copiedMessageCount uint64

	parcel  *parcel // the parcel that is being filled, or nil
	records []byte
}

// PreserveDelayedBeforeTrim prepares the trims that retention proposes in e.Found. It copies the delayed messages that
// must outlive those trims into parcels. done receives the trims that are then safe, which may be fewer or shorter than
// the proposed ones. done is called during this pause or later on a loop.
func (s *Service) PreserveDelayedBeforeTrim(e *wal.Expiry, done func([]wal.Beginning)) {
	t, _ := s.cfg.Topics.Topic(e.Topic)
	if t.Settings.Compacted() {
		s.Compaction().prepareTrim(e, done)
		return
	}
	ts := &s.loopOf(e.Topic, e.Found[0].Partition).timerStore
	job := &parcelCopyJob{store: ts, topic: t, trimTargets: e.Found, done: done}
	for _, b := range e.Found {
		// A parcel that begins at or after the partition's start is left over from an abandoned trim. Its messages are
		// still in the segments, so the parcel is dropped.
		if p := ts.parts.get(e.Topic, b.Partition); p != nil {
			ts.dropParcels(p, func(pc *parcel) bool { return pc.span.First >= ledgerSeq(p.firstSeqAfterPendingTrim()) })
			job.trimmedMessageCount += uint64(b.First - min(p.firstSeqAfterPendingTrim(), b.First))
		}
	}
	for _, r := range e.Delayed {
		p := ts.parts.get(e.Topic, r.Partition)
		if p == nil || mutant.Is("delayed-not-copied") {
			continue
		}
		r.First = max(r.First, p.firstSeqAfterPendingTrim())
		if r.First < r.Next && (r.DueMs >= r.CutoffMs || p.mayHaveUnfinished(r.First, r.Next-1)) {
			job.rangesToCopy = append(job.rangesToCopy, r)
		}
	}
	switch {
	case len(job.rangesToCopy) == 0 && len(ts.unusedRowKeys) == 0:
		done(e.Found)
	case len(job.rangesToCopy) == 0 || ts.timerTopicPartition != nil:
		ts.enqueueTask(job.start)
	default:
		s.cfg.Host.EnsureTopic(TimerTopic, uint16(len(s.loops)), func(id uint16, err error) {
			if err != nil {
				job.stopAndShortenTrims(job.rangesToCopy[0].First, err)
				done(job.trimTargets)
				return
			}
			ts.useTimerTopic(id)
			ts.enqueueTask(job.start)
		})
	}
}

// mayHaveUnfinished reports whether some group that is not temporary may have reached one of the sequences from first
// to last without having finished it.
func (p *partition) mayHaveUnfinished(first, last wal.Sequence) bool {
	return slices.ContainsFunc(p.readers, func(rd *groupReader) bool {
		return !rd.group.temporary && rd.cur.MayHold(ledgerSeq(first), ledgerSeq(last))
	})
}

// hasUnfinished reports whether some group that is not temporary has reached a message of the delayed record rec
// without having finished it.
func (p *partition) hasUnfinished(rec *wal.Record) bool {
	for _, rd := range p.readers {
		for seq := rec.Sequence; seq <= rec.Last() && !rd.group.temporary; seq++ {
			if rd.cur.Holds(ledgerSeq(seq), dueMs(rec)) {
				return true
			}
		}
	}
	return false
}

func (j *parcelCopyJob) start() {
	j.deadline = j.store.clock.monotonicNow + maxParcelCopyTime
	j.store.deleteUnusedRows(func(err error) {
		if err != nil {
			// The rows of an abandoned trim could not be deleted, so nothing is trimmed. After a trim and a restart,
			// those stale rows would be taken for valid parcels.
			j.trimTargets, j.rangesToCopy = nil, nil
		}
		j.fillParcel()
	})
}

// fillParcel starts a scan that collects the records of the next parcel. If nothing is left to copy, it ends the job.
func (j *parcelCopyJob) fillParcel() {
	ts := j.store
	var p *partition
	if len(j.rangesToCopy) > 0 {
		p = ts.parts.get(j.topic.ID, j.rangesToCopy[0].Partition)
	}
	t, ok := ts.topics.Topic(j.topic.ID)
	if len(j.rangesToCopy) > 0 && (p == nil || !ok || t.Incarnation != j.topic.Incarnation) {
		j.trimTargets, j.rangesToCopy = nil, nil
	}
	if len(j.rangesToCopy) > 0 && ts.clock.monotonicNow >= j.deadline {
		j.stopAndShortenTrims(j.rangesToCopy[0].First, nil)
	}
	if len(j.rangesToCopy) == 0 {
		j.done(j.trimTargets)
		ts.endTask()
		return
	}
	r := &j.rangesToCopy[0]
	s := &logread.DelayedScan{Partition: &p.Partition, NextSeq: r.First, LastSeq: r.Next - 1}
	s.Visit = func(rec *wal.Record) bool {
		return (dueMs(rec) < r.CutoffMs && !p.hasUnfinished(rec)) || j.addRecord(r, rec)
	}
	s.Done = func(err error) { j.onParcelFilled(p, s.NextSeq, err) }
	j.parcel, j.records = nil, j.records[:0]
	ts.scanner.Start(s)
}

// addRecord adds a record to the parcel that is being filled. It reports false if the record does not fit.
func (j *parcelCopyJob) addRecord(r *wal.DelayedRange, rec *wal.Record) bool {
	at, size := len(j.records), wal.RecordSize(len(rec.Key), len(rec.Value))
	first, last := ledgerSeq(rec.Sequence), ledgerSeq(rec.Last())
	switch {
	case size > wal.MaxValueLen || last-first >= ledger.MaxSpanWidth:
		return false
	case j.parcel == nil:
		j.parcel = &parcel{
			topic: j.topic.ID, partition: r.Partition, incarnation: j.topic.Incarnation, removedBySizeLimit: r.BySize,
			span: ledger.NewSpan(first, last, rec.TimestampMs, dueMs(rec)),
		}
	case at+size > j.store.maxParcelBytes || last-j.parcel.span.First >= ledger.MaxSpanWidth:
		return false
	default:
		j.parcel.span.Add(first, last, rec.TimestampMs, dueMs(rec))
	}
	j.records = slices.Grow(j.records, size)[:at+size]
	wal.PutRecord(j.records[at:], rec)
	return true
}

// onParcelFilled writes the parcel that a scan has filled, and then continues the job. The parameter next is the first
// sequence of rangesToCopy[0] that the scan has not covered. If the scan or the write fails, the trim is shortened to
// end before the parcel's first message.
func (j *parcelCopyJob) onParcelFilled(p *partition, next wal.Sequence, err error) {
	r, pc := &j.rangesToCopy[0], j.parcel
	safe := next
	if pc != nil {
		safe = wal.Sequence(pc.span.First)
	}
	written := func(err error) {
		switch {
		case err != nil:
			j.stopAndShortenTrims(safe, err)
		case next < r.Next:
			r.First = next
		default:
			j.rangesToCopy = j.rangesToCopy[1:]
		}
		if err == nil && pc != nil {
			p.parcels = append(p.parcels, pc)
		}
		j.fillParcel()
	}
	switch {
	case !j.store.parts.has(p): // the topic was deleted
		j.fillParcel()
	case err != nil:
		written(err)
	case pc == nil && next < r.Next:
		written(errDelayedBatchTooLarge)
	case pc == nil:
		written(nil)
	case j.store.tableWriter.Table(parcelTable).Len() >= maxParcels:
		written(errTooManyParcels)
	default:
		j.copiedMessageCount += uint64(pc.span.Count)
		j.store.writeParcel(pc, j.records, 2*j.copiedMessageCount <= j.trimmedMessageCount, written)
	}
}

// stopAndShortenTrims stops copying, and shortens the trims so that they remove no message that has yet to be copied.
// The parameter safe is the first such message in rangesToCopy[0].
func (j *parcelCopyJob) stopAndShortenTrims(safe wal.Sequence, err error) {
	ts := j.store
	j.rangesToCopy[0].First = safe
	if err != nil && !errors.Is(err, wal.ErrNoMemory) && ts.takeWarningPermit() {
		ts.log.Warn("cannot copy delayed messages to the timer store; keeping their segments",
			logevent.TimerCopyFailed.Attr(), slog.String("topic", j.topic.Name),
			slog.Int("partition", int(j.rangesToCopy[0].Partition)), slog.Uint64("sequence", uint64(safe)),
			slog.Any("err", err))
	}
	limits := make(map[uint16]wal.Sequence)
	for _, r := range slices.Backward(j.rangesToCopy) {
		limits[r.Partition] = r.First
	}
	for i, b := range j.trimTargets {
		if limit, ok := limits[b.Partition]; ok {
			j.trimTargets[i].First = min(b.First, limit)
		}
	}
	j.rangesToCopy = nil
}
