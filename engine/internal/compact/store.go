package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// turnBytes is how much a task examines before other events have their turn. One batch may exceed it.
	turnBytes = 256 << 10
	// bytesPerSecond bounds what the tasks of all journals on a device read or decompress.
	bytesPerSecond = 64 << 20
	// maxDeletesPerWrite is the most rows that one write deletes.
	maxDeletesPerWrite = 4096
	// defaultSegmentBytes stands in for Policy.SegmentBytes until the first check.
	defaultSegmentBytes = 64 << 20
)

// limits are the sizes that shape passes and parcels.
type limits struct{ parcelBytes, parcels, keys, buckets, filtered int }

var (
	defaultLimits = limits{
		parcelBytes: 256 << 10, parcels: 1 << 18, keys: maxKeys, buckets: maxBuckets, filtered: maxFilteredMessages,
	}
	// tinyLimits lets a test reach every path with a few hundred messages.
	tinyLimits = limits{parcelBytes: 2 << 10, parcels: 1 << 10, keys: 64, buckets: 2, filtered: 80}
)

// ErrFull reports that a journal has as many parcels as it may.
var ErrFull = fmt.Errorf("the shard has reached its limit of %d blocks of compacted messages", defaultLimits.parcels)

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
	// Read is wal.Store.Read.
	Read func(*wal.ReadRequest)
	// Space and SuspectBefore are those of port.Disks.
	Space         func() port.Space
	SuspectBefore func(topic uint16) wal.Sequence
	// Budget returns the device's budget for compaction.
	Budget func() *throttle.Budget
	// Now returns the monotonic time of the turn.
	Now func() time.Duration
	// StoresTimes reports whether rows may have the format of feature.TimeIndex. nil means false.
	StoresTimes func() bool
	// Tiny is for tests; see tinyLimits.
	Tiny bool
}

// Store has the parcels of one journal. Its tasks run one after the other, each with one read or write in flight.
type Store struct {
	cfg          Config
	reads        *logread.Store
	limits       limits
	parts        []*Partition
	filters      filterCache
	segmentBytes int64

	// log is the journal's partition of Topic, nil until that exists. offset counts the bytes written to it.
	log         *logread.Partition
	incarnation uint64
	offset      uint64
	// scratchFrom, unless 0, is the oldest record that the running pass may read back.
	scratchFrom wal.Sequence
	// unmarkedLost has the lost parcels whose rows do not record the loss yet, sorted by recordSeq.
	unmarkedLost []*parcel
	// reserveUsed counts the bytes of recent writes that may have used the disk's reserve, the last one at
	// reserveUsedAt.
	reserveUsed   int64
	reserveUsedAt time.Duration

	// garbage has the dropped parcels whose rows are still to be deleted. sweepWaiters wait for that.
	garbage      []*parcel
	sweepWaiters []func(error)

	tasks  container.Deque[func()] // the first one is running
	moving bool                    // one of them is a parcelMover
	// resume continues the running task at resumeAt.
	resume   func()
	resumeAt time.Duration
	// passIterator is the iterator of the running pass.
	passIterator logread.Iterator
}

// NewStore returns a store without parcels.
func NewStore(cfg Config) *Store {
	l := defaultLimits
	if cfg.Tiny {
		l = tinyLimits
	}
	return &Store{
		cfg: cfg, reads: logread.NewStore(cfg.Read, cfg.Ledger.Do),
		limits: l, filters: filterCache{freeMessages: l.filtered}, segmentBytes: defaultSegmentBytes,
	}
}

// UseTopic sets the journal's partition of Topic. Call it before Load and the first Check.
func (s *Store) UseTopic(t *port.Topic, log *logread.Partition) {
	s.log, s.incarnation, log.Nested = log, t.Incarnation, true
}

// Add makes a partition a compacted one.
func (s *Store) Add(t *port.Topic, partition uint16, log *logread.Partition, groups Groups) *Partition {
	p := &Partition{owner: owner{t.ID, partition, t.Incarnation}, store: s, log: log, groups: groups}
	s.parts, log.Survivors = append(s.parts, p), p
	return p
}

var errMalformedRows = errors.New("the ledger has malformed rows of compacted messages")

// Load gives the partitions their parcels when the node begins to lead. All of them have been added.
func (s *Store) Load() error {
	parts := make(map[owner]*Partition, len(s.parts))
	for _, p := range s.parts {
		parts[p.owner] = p
	}
	var newest wal.Sequence
	for key, value := range s.cfg.Ledger.Table(parcelTable).All() {
		pc, ok := decodeParcel([]byte(key), value)
		if !ok {
			return errMalformedRows
		}
		if s.log == nil { // the metadata lags behind this journal, so no trim has brought the parcel into use
			s.discardParcel(pc)
			continue
		}
		s.offset, newest = max(s.offset, pc.offset+uint64(pc.bytes)), max(newest, pc.recordSeq)
		if pc.recordSeq > s.log.Last && !pc.isLost() {
			pc.weight, s.unmarkedLost = 0, append(s.unmarkedLost, pc)
		}
		pc.damaged = pc.isLost()
		if p := parts[pc.owner]; p != nil {
			p.parcels = append(p.parcels, pc)
		} else {
			s.discardParcel(pc) // its topic was deleted
		}
	}
	for _, p := range s.parts {
		slices.SortFunc(p.parcels, func(a, b *parcel) int { return cmp.Compare(a.first, b.first) })
	}
	slices.SortFunc(s.unmarkedLost, func(a, b *parcel) int { return cmp.Compare(a.recordSeq, b.recordSeq) })
	if newest > 0 && newest < s.log.Last { // garbage, whose size no row records
		s.offset += uint64(s.log.Last-newest) * uint64(s.limits.parcelBytes/2)
	}
	return nil
}

// ForgetDeleted drops the partitions of deleted topics. Call it before adding a topic that may have reused an id.
func (s *Store) ForgetDeleted() {
	s.parts = slices.DeleteFunc(s.parts, func(p *Partition) bool {
		if p.log.Dropped() {
			p.Clear()
		}
		return p.log.Dropped()
	})
}

// Close releases all memory.
func (s *Store) Close() {
	s.resume = nil
	s.passIterator.Close()
}

// Tick continues the running task if it is due.
func (s *Store) Tick() {
	if f := s.resume; f != nil && s.cfg.Now() >= s.resumeAt {
		s.resume = nil
		f()
	}
}

// Next returns when Tick is due, or 0.
func (s *Store) Next() time.Duration {
	if s.resume == nil {
		return 0
	}
	return max(s.resumeAt, 1)
}

// chargeBytes charges the bytes that the running task has examined to the rate limit, which may delay its next step.
func (s *Store) chargeBytes(bytes int) {
	s.resumeAt = max(s.resumeAt, s.cfg.Budget().Spend(s.cfg.Now(), int64(bytes), bytesPerSecond))
}

// continueLater continues the running task with f in a later turn, when the rate limit allows.
func (s *Store) continueLater(f func()) { s.resume = f }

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

func (s *Store) freeRows() int { return s.limits.parcels - s.cfg.Ledger.Table(parcelTable).Len() }

// writeParcel deletes the rows of old, and commits pc with its records unless it is nil. It keeps records until then.
func (s *Store) writeParcel(pc *parcel, records []byte, old []*parcel, reclaims bool, then func(error)) {
	w := &port.Write{Essential: pc == nil, Reclaims: reclaims}
	for _, gone := range old {
		w.Changes.Delete(parcelTable, gone.rowKey())
	}
	if pc == nil {
		port.WriteThen(s.cfg.Ledger.Propose, w, then)
		return
	}
	pc.times, pc.storesTimes = timesOf(records), s.cfg.StoresTimes != nil && s.cfg.StoresTimes()
	row := *pc
	row.offset = s.offset
	w.Changes.Put(parcelTable, pc.rowKey(), row.rowValue())
	s.appendRecord(w, pc, &wal.Record{Value: records}, then)
}

// appendRecord commits w together with the record of pc, whose sequence replaces the last 8 bytes of the changes.
func (s *Store) appendRecord(w *port.Write, pc *parcel, rec *wal.Record, then func(error)) {
	sequenceAt := w.Changes.Len() - 8
	w.Messages = []port.WriteMessage{{
		Topic: s.log.Stream.Topic, Partition: s.log.Stream.Partition, Incarnation: s.incarnation,
		Record: *rec, SequenceAt: sequenceAt,
	}}
	// A lost parcel is marked no later than its sequence is reused. Until then, restoring the files brings it back.
	marked := min(len(s.unmarkedLost), maxReplacedPerWrite)
	for _, lost := range s.unmarkedLost[:marked] {
		if !lost.dropped {
			w.Changes.Put(parcelTable, lost.rowKey(), lost.rowValue())
		}
	}
	port.WriteThen(s.cfg.Ledger.Propose, w, func(err error) {
		if err == nil {
			pc.recordSeq, pc.offset = wal.Sequence(be.Uint64(w.Changes.Bytes()[sequenceAt:])), s.offset
			s.offset, s.unmarkedLost = s.offset+uint64(pc.bytes), s.unmarkedLost[marked:]
		}
		if err == nil && w.Reclaims {
			s.reserveUsed, s.reserveUsedAt = s.reserveUsed+int64(pc.bytes), s.cfg.Now()
		}
		then(err)
	})
}

// retireParcel takes a parcel out of use.
func (s *Store) retireParcel(pc *parcel) {
	pc.dropped = true
	s.filters.release(pc)
}

// discardParcel retires a parcel whose row is still to be deleted.
func (s *Store) discardParcel(pc *parcel) {
	s.retireParcel(pc)
	s.garbage = append(s.garbage, pc)
}

// Sweep deletes the rows of dropped parcels, oldest first. It does not wait for tasks. then is called once, possibly
// before it returns.
func (s *Store) Sweep(then func(error)) {
	s.sweepWaiters = append(s.sweepWaiters, then)
	if len(s.sweepWaiters) == 1 {
		s.sweepNext(nil)
	}
}

func (s *Store) sweepNext(err error) {
	if n := min(len(s.garbage), maxDeletesPerWrite); n > 0 && err == nil {
		s.writeParcel(nil, nil, s.garbage[:n], false, func(err error) {
			if err == nil {
				s.garbage = slices.Delete(s.garbage, 0, n)
			}
			s.sweepNext(err)
		})
		return
	}
	waiting := s.sweepWaiters
	s.sweepWaiters = nil
	for _, then := range waiting {
		then(err)
	}
}
