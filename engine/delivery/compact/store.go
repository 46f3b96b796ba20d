package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxBytesPerTurn is how many bytes a task examines before it lets the delivery loop handle other events. A single
	// batch may exceed it.
	maxBytesPerTurn = 256 << 10
	// readBytesPerSecond limits what the tasks of all journals on one device together read or decompress.
	readBytesPerSecond = 64 << 20
	// maxDeletesPerWrite is the most rows that one write deletes.
	maxDeletesPerWrite = 4096
	// defaultSegmentBytes stands in for Policy.SegmentBytes until the first check.
	defaultSegmentBytes = 64 << 20
)

// sizeLimits holds the limits of compaction. targetParcelBytes is the target size of a parcel. maxParcels and maxFingerprints
// apply to a journal, maxKeys to a keyTable, and spillBucketCount to a keySpill.
type sizeLimits struct{ targetParcelBytes, maxParcels, maxKeys, spillBucketCount, maxFingerprints int }

var (
	defaultLimits = sizeLimits{
		targetParcelBytes: 256 << 10, maxParcels: 1 << 18, maxKeys: maxKeys, spillBucketCount: maxSpillBuckets,
		maxFingerprints: maxFingerprintsPerJournal,
	}
	// tinyLimits lets a test reach every path with a few hundred messages.
	tinyLimits = sizeLimits{targetParcelBytes: 2 << 10, maxParcels: 1 << 10, maxKeys: 64, spillBucketCount: 2,
		maxFingerprints: 80}
)

// ErrTooManyParcels reports that a journal has reached its limit on the number of parcels.
var ErrTooManyParcels = fmt.Errorf("the shard has reached its limit of %d blocks of compacted messages",
	defaultLimits.maxParcels)

// Ledger gives access to the tables of a journal and to its delivery loop.
type Ledger interface {
	Table(ledger.TableID) *ledger.Table
	Propose(*port.Write) *port.Refusal
	// Do runs f in a later turn, and reports false if there will be none. Any goroutine may call it.
	Do(f func()) bool
}

// Config is what a Store needs of its journal.
type Config struct {
	Ledger Ledger
	// Read starts a read from the journal's segments; see wal.Store.Read.
	Read func(*wal.ReadRequest)
	// FreeSpace returns the journal's free disk space. QuarantinedBefore returns the sequence before which the
	// journal's partition of a hidden topic is quarantined, or 0. See port.Disks for both.
	FreeSpace         func() port.DiskSpace
	QuarantinedBefore func(topic uint16) wal.Sequence
	// RateLimiter returns the I/O rate limiter that compaction shares among the journals of a device.
	RateLimiter func() *throttle.Budget
	// Now returns the monotonic time of the delivery loop's current turn.
	Now func() time.Duration
	// UsesTestLimits is for tests; see tinyLimits.
	UsesTestLimits bool
}

// Store holds the parcels of one journal and runs its background tasks, such as passes. Tasks run one at a time, and a
// task has at most one read or write in flight.
type Store struct {
	cfg          Config
	reader       *logread.Store
	limits       sizeLimits
	partitions   []*Partition
	filters      filterCache
	segmentBytes int64

	// parcelLog is the journal's partition of ParcelTopic, or nil until that topic exists. appendedBytes counts the
	// bytes of all parcels written to it.
	parcelLog            *logread.Partition
	parcelLogIncarnation uint64
	appendedBytes        uint64
	// firstSpillRecordSeq, unless 0, is the oldest temporary record in parcelLog that the running pass's keySpill may
	// still read back.
	firstSpillRecordSeq wal.Sequence
	// unmarkedLostParcels has the lost parcels whose rows do not record the loss yet, sorted by recordSeq.
	unmarkedLostParcels []*parcel
	// reserveUsedBytes counts the bytes of recent writes that may have used the disk's reserve. reserveUsedAt is the
	// monotonic time of the last such write.
	reserveUsedBytes int64
	reserveUsedAt    time.Duration

	// pendingDeletes has the dropped parcels whose rows are still to be deleted. deletionWaiters are the callbacks of
	// the DeleteDroppedRows calls that wait for those deletions.
	pendingDeletes  []*parcel
	deletionWaiters []func(error)

	tasks       container.Deque[func()] // the first one is running
	moverQueued bool                    // tasks includes a parcelMover
	// resumeTask, if set, is the next step of the running task. Tick calls it once the monotonic time resumeAt has
	// come.
	resumeTask func()
	resumeAt   time.Duration
	// passIterator is the iterator of the running pass.
	passIterator logread.Iterator
}

// NewStore returns a store without parcels.
func NewStore(cfg Config) *Store {
	l := defaultLimits
	if cfg.UsesTestLimits {
		l = tinyLimits
	}
	return &Store{
		cfg: cfg, reader: logread.NewStore(cfg.Read, cfg.Ledger.Do),
		limits: l, filters: filterCache{fingerprintCapacityLeft: l.maxFingerprints}, segmentBytes: defaultSegmentBytes,
	}
}

// SetParcelLog sets the journal's partition of ParcelTopic. Call it before LoadParcels and the first
// Partition.QueuePassIfDue.
func (s *Store) SetParcelLog(t *port.Topic, log *logread.Partition) {
	s.parcelLog, s.parcelLogIncarnation, log.HoldsParcels = log, t.Incarnation, true
}

// AddPartition registers a partition for compaction. From then on, reads before the partition's first segment go to its
// parcels.
func (s *Store) AddPartition(t *port.Topic, partition uint16, log *logread.Partition, groups GroupProgress) *Partition {
	p := &Partition{
		partitionKey: partitionKey{t.ID, partition, t.Incarnation}, store: s, log: log, groupProgress: groups,
	}
	s.partitions, log.Survivors = append(s.partitions, p), p
	return p
}

var errMalformedRows = errors.New("the ledger has malformed rows of compacted messages")

// LoadParcels reads the partitions' parcels from the ledger when the node becomes leader. Call it after AddPartition
// has been called for every compacted partition.
func (s *Store) LoadParcels() error {
	parts := make(map[partitionKey]*Partition, len(s.partitions))
	for _, p := range s.partitions {
		parts[p.partitionKey] = p
	}
	var newest wal.Sequence
	for key, value := range s.cfg.Ledger.Table(parcelTable).All() {
		pc, ok := decodeParcel([]byte(key), value)
		if !ok {
			return errMalformedRows
		}
		if s.parcelLog == nil {
			// Discard the parcel. The metadata does not have ParcelTopic yet, so it cannot have a trim that makes
			// readers use this parcel either.
			s.retireAndQueueDeletion(pc)
			continue
		}
		s.appendedBytes, newest = max(s.appendedBytes, pc.byteOffset+uint64(pc.storedBytes)), max(newest, pc.recordSeq)
		if pc.recordSeq > s.parcelLog.Last && !pc.isLost() {
			pc.unpackedBytes, s.unmarkedLostParcels = 0, append(s.unmarkedLostParcels, pc)
		}
		pc.damaged = pc.isLost()
		if p := parts[pc.partitionKey]; p != nil {
			p.parcels = append(p.parcels, pc)
		} else {
			s.retireAndQueueDeletion(pc) // its topic was deleted
		}
	}
	for _, p := range s.partitions {
		slices.SortFunc(p.parcels, func(a, b *parcel) int { return cmp.Compare(a.first, b.first) })
	}
	slices.SortFunc(s.unmarkedLostParcels, func(a, b *parcel) int { return cmp.Compare(a.recordSeq, b.recordSeq) })
	if newest > 0 && newest < s.parcelLog.Last {
		// The records after the newest parcel are garbage. No row gives their size, so estimate it.
		s.appendedBytes += uint64(s.parcelLog.Last-newest) * uint64(s.limits.targetParcelBytes/2)
	}
	return nil
}

// ForgetDeletedTopics drops the partitions of deleted topics. Call it before adding a topic that may have reused an id.
func (s *Store) ForgetDeletedTopics() {
	s.partitions = slices.DeleteFunc(s.partitions, func(p *Partition) bool {
		if p.log.IsTopicDeleted() {
			p.DropAllParcels()
		}
		return p.log.IsTopicDeleted()
	})
}

// Close cancels the running task's next step, and releases the records that the pass's iterator holds.
func (s *Store) Close() {
	s.resumeTask = nil
	s.passIterator.Close()
}

// Tick continues the running task if it is due.
func (s *Store) Tick() {
	if f := s.resumeTask; f != nil && s.cfg.Now() >= s.resumeAt {
		s.resumeTask = nil
		f()
	}
}

// NextTickAt returns the monotonic time at which Tick is due, or 0 if no task is waiting.
func (s *Store) NextTickAt() time.Duration {
	if s.resumeTask == nil {
		return 0
	}
	return max(s.resumeAt, 1)
}

// chargeRateLimit charges the bytes that the running task has examined to the rate limit, which may delay its next
// step.
func (s *Store) chargeRateLimit(bytes int) {
	s.resumeAt = max(s.resumeAt, s.cfg.RateLimiter().Spend(s.cfg.Now(), int64(bytes), readBytesPerSecond))
}

// continueLater continues the running task with f in a later turn, when the rate limit allows.
func (s *Store) continueLater(f func()) { s.resumeTask = f }

// continueAfter continues the running task with f after a pause, or later if the rate limit requires.
func (s *Store) continueAfter(pause time.Duration, f func()) {
	s.resumeAt = max(s.resumeAt, s.cfg.Now()+pause)
	s.continueLater(f)
}

func (s *Store) enqueueTask(task func()) {
	s.tasks.Push(task)
	if s.tasks.Len() == 1 {
		s.continueLater(task)
	}
}

func (s *Store) endTask() {
	s.tasks.Pop()
	if s.tasks.Len() > 0 {
		s.continueLater(*s.tasks.Front())
	}
}

func (s *Store) freeParcelRowCount() int {
	return s.limits.maxParcels - s.cfg.Ledger.Table(parcelTable).Len()
}

// writeParcel commits one write that deletes the rows of the parcels in the list old, and stores pc with its records.
// pc may be nil. The caller must not modify records until `then` is called. If reclaims is set, the write may use the
// disk's reserve.
func (s *Store) writeParcel(pc *parcel, records []byte, old []*parcel, reclaims bool, then func(error)) {
	w := &port.Write{AllowOnFullDisk: pc == nil, ReclaimsSpace: reclaims}
	for _, gone := range old {
		w.Changes.Delete(parcelTable, gone.rowKey())
	}
	if pc == nil {
		port.ProposeThen(s.cfg.Ledger.Propose, w, then)
		return
	}
	pc.timeBound, pc.rowHasTimeBound = timeBoundOf(records), true
	row := *pc
	row.byteOffset = s.appendedBytes
	w.Changes.Put(parcelTable, pc.rowKey(), row.rowValue())
	s.commitWithRecord(w, pc, &wal.Record{Value: records}, then)
}

// commitWithRecord commits w together with rec, the record of pc. The sequence that rec is assigned overwrites the last
// 8 bytes of w.Changes, which is how a row learns where its record is.
func (s *Store) commitWithRecord(w *port.Write, pc *parcel, rec *wal.Record, then func(error)) {
	sequenceAt := w.Changes.Len() - 8
	w.Messages = []port.WriteMessage{{
		Topic: s.parcelLog.Stream.Topic, Partition: s.parcelLog.Stream.Partition, Incarnation: s.parcelLogIncarnation,
		Record: *rec, SequenceOffset: sequenceAt,
	}}
	// In the same write, mark the rows of the oldest lost parcels as lost, because the new record may reuse the
	// sequence of one of them. They are not marked earlier, because until now restoring the files could still bring
	// them back.
	marked := min(len(s.unmarkedLostParcels), maxReplacedPerWrite)
	for _, lost := range s.unmarkedLostParcels[:marked] {
		if !lost.dropped {
			w.Changes.Put(parcelTable, lost.rowKey(), lost.rowValue())
		}
	}
	port.ProposeThen(s.cfg.Ledger.Propose, w, func(err error) {
		if err == nil {
			pc.recordSeq, pc.byteOffset =
				wal.Sequence(bigEndian.Uint64(w.Changes.Bytes()[sequenceAt:])), s.appendedBytes
			s.appendedBytes, s.unmarkedLostParcels =
				s.appendedBytes+uint64(pc.storedBytes), s.unmarkedLostParcels[marked:]
		}
		if err == nil && w.ReclaimsSpace {
			s.reserveUsedBytes, s.reserveUsedAt = s.reserveUsedBytes+int64(pc.storedBytes), s.cfg.Now()
		}
		then(err)
	})
}

// retireParcel takes a parcel out of use.
func (s *Store) retireParcel(pc *parcel) {
	pc.dropped = true
	s.filters.release(pc)
}

// retireAndQueueDeletion takes a parcel out of use, and queues its ledger row for DeleteDroppedRows.
func (s *Store) retireAndQueueDeletion(pc *parcel) {
	s.retireParcel(pc)
	s.pendingDeletes = append(s.pendingDeletes, pc)
}

// DeleteDroppedRows deletes the ledger rows of dropped parcels, oldest first. It does not wait for the running task.
// `then` is called once, possibly before DeleteDroppedRows returns.
func (s *Store) DeleteDroppedRows(then func(error)) {
	s.deletionWaiters = append(s.deletionWaiters, then)
	if len(s.deletionWaiters) == 1 {
		s.deleteNextRows(nil)
	}
}

func (s *Store) deleteNextRows(err error) {
	if n := min(len(s.pendingDeletes), maxDeletesPerWrite); n > 0 && err == nil {
		s.writeParcel(nil, nil, s.pendingDeletes[:n], false, func(err error) {
			if err == nil {
				s.pendingDeletes = slices.Delete(s.pendingDeletes, 0, n)
			}
			s.deleteNextRows(err)
		})
		return
	}
	waiting := s.deletionWaiters
	s.deletionWaiters = nil
	for _, then := range waiting {
		then(err)
	}
}
