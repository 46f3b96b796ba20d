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
	// maxDeletes is the most rows that one write deletes.
	maxDeletes = 4096
	// usualSegmentBytes stands in for Policy.SegmentBytes until the first check.
	usualSegmentBytes = 64 << 20
)

// limits are the sizes that shape passes and parcels.
type limits struct{ parcelBytes, parcels, keys, buckets, filtered int }

var (
	usualLimits = limits{
		parcelBytes: 256 << 10, parcels: 1 << 18, keys: maxKeys, buckets: maxBuckets, filtered: maxFiltered,
	}
	// tinyLimits lets a test reach every path with a few hundred messages.
	tinyLimits = limits{parcelBytes: 2 << 10, parcels: 1 << 10, keys: 64, buckets: 2, filtered: 80}
)

// ErrFull reports that a journal has as many parcels as it may.
var ErrFull = fmt.Errorf("the shard has reached its limit of %d blocks of compacted messages", usualLimits.parcels)

// Ledger is the keyed tables of a journal, and its loop.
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
	filters      filters
	segmentBytes int64

	// log is the journal's partition of Topic, nil until that exists. offset counts the bytes written to it.
	log         *logread.Partition
	incarnation uint64
	offset      uint64
	// scratchFrom, unless 0, is the oldest record that the running pass may read back.
	scratchFrom wal.Sequence
	// unmarked has the lost parcels whose rows do not say so yet, by record.
	unmarked []*parcel
	// borrowed counts the bytes of recent writes that may have used the disk's reserve, the last one at borrowedAt.
	borrowed   int64
	borrowedAt time.Duration

	// garbage has the dropped parcels whose rows are still to be deleted. sweepers wait for that.
	garbage  []*parcel
	sweepers []func(error)

	tasks  container.Deque[func()] // the first one is running
	moving bool                    // one of them is a mover
	// resume continues the running task at paidAt.
	resume func()
	paidAt time.Duration
	// it is the iterator of the running pass.
	it logread.Iterator
}

// NewStore returns a store without parcels.
func NewStore(cfg Config) *Store {
	l := usualLimits
	if cfg.Tiny {
		l = tinyLimits
	}
	return &Store{
		cfg: cfg, reads: logread.NewStore(cfg.Read, cfg.Ledger.Do),
		limits: l, filters: filters{free: l.filtered}, segmentBytes: usualSegmentBytes,
	}
}

// UseTopic names the journal's partition of Topic. It precedes Load and the first Check.
func (s *Store) UseTopic(t *port.Topic, log *logread.Partition) {
	s.log, s.incarnation, log.Nested = log, t.Incarnation, true
}

// Add makes a partition a compacted one.
func (s *Store) Add(t *port.Topic, partition uint16, log *logread.Partition, groups Groups) *Partition {
	p := &Partition{owner: owner{t.ID, partition, t.Incarnation}, store: s, log: log, groups: groups}
	s.parts, log.Survivors = append(s.parts, p), p
	return p
}

var errRows = errors.New("the ledger has malformed rows of compacted messages")

// Load gives the partitions their parcels when the node begins to lead. All of them have been added.
func (s *Store) Load() error {
	parts := make(map[owner]*Partition, len(s.parts))
	for _, p := range s.parts {
		parts[p.owner] = p
	}
	var newest wal.Sequence
	for key, value := range s.cfg.Ledger.Table(table).All() {
		pc, ok := decodeParcel([]byte(key), value)
		if !ok {
			return errRows
		}
		if s.log == nil { // the metadata lags behind this journal, so no trim has brought the parcel into use
			s.discard(pc)
			continue
		}
		s.offset, newest = max(s.offset, pc.offset+uint64(pc.bytes)), max(newest, pc.at)
		if pc.at > s.log.Last && !pc.lost() {
			pc.weight, s.unmarked = 0, append(s.unmarked, pc)
		}
		pc.damaged = pc.lost()
		if p := parts[pc.owner]; p != nil {
			p.parcels = append(p.parcels, pc)
		} else {
			s.discard(pc) // its topic was deleted
		}
	}
	for _, p := range s.parts {
		slices.SortFunc(p.parcels, func(a, b *parcel) int { return cmp.Compare(a.first, b.first) })
	}
	slices.SortFunc(s.unmarked, func(a, b *parcel) int { return cmp.Compare(a.at, b.at) })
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
	s.it.Close()
}

// Tick continues the running task if it is due.
func (s *Store) Tick() {
	if f := s.resume; f != nil && s.cfg.Now() >= s.paidAt {
		s.resume = nil
		f()
	}
}

// Next returns when Tick is due, or 0.
func (s *Store) Next() time.Duration {
	if s.resume == nil {
		return 0
	}
	return max(s.paidAt, 1)
}

// spend charges the running task for bytes that it has examined.
func (s *Store) spend(bytes int) {
	s.paidAt = max(s.paidAt, s.cfg.Budget().Spend(s.cfg.Now(), int64(bytes), bytesPerSecond))
}

// later continues the running task in a later turn, when it has paid.
func (s *Store) later(f func()) { s.resume = f }

// after is later, but waits at least for a pause.
func (s *Store) after(pause time.Duration, f func()) {
	s.paidAt = max(s.paidAt, s.cfg.Now()+pause)
	s.later(f)
}

func (s *Store) run(task func()) {
	if s.tasks.Push(task); s.tasks.Len() == 1 {
		s.later(task)
	}
}

func (s *Store) endTask() {
	if s.tasks.Pop(); s.tasks.Len() > 0 {
		s.later(*s.tasks.Front())
	}
}

func (s *Store) freeRows() int { return s.limits.parcels - s.cfg.Ledger.Table(table).Len() }

// write deletes the rows of old, and commits pc with its records unless it is nil. It keeps records until then.
func (s *Store) write(pc *parcel, records []byte, old []*parcel, reclaims bool, then func(error)) {
	w := &port.Write{Essential: pc == nil, Reclaims: reclaims}
	for _, gone := range old {
		w.Changes.Delete(table, gone.key())
	}
	if pc == nil {
		port.WriteThen(s.cfg.Ledger.Propose, w, then)
		return
	}
	pc.times, pc.storesTimes = timesOf(records), s.cfg.StoresTimes != nil && s.cfg.StoresTimes()
	row := *pc
	row.offset = s.offset
	w.Changes.Put(table, pc.key(), row.value())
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
	marked := min(len(s.unmarked), maxReplaced)
	for _, lost := range s.unmarked[:marked] {
		if !lost.dropped {
			w.Changes.Put(table, lost.key(), lost.value())
		}
	}
	port.WriteThen(s.cfg.Ledger.Propose, w, func(err error) {
		if err == nil {
			pc.at, pc.offset = wal.Sequence(be.Uint64(w.Changes.Bytes()[sequenceAt:])), s.offset
			s.offset, s.unmarked = s.offset+uint64(pc.bytes), s.unmarked[marked:]
		}
		if err == nil && w.Reclaims {
			s.borrowed, s.borrowedAt = s.borrowed+int64(pc.bytes), s.cfg.Now()
		}
		then(err)
	})
}

// retire takes a parcel out of use.
func (s *Store) retire(pc *parcel) {
	pc.dropped = true
	s.filters.release(pc)
}

// discard retires a parcel whose row is still to be deleted.
func (s *Store) discard(pc *parcel) {
	s.retire(pc)
	s.garbage = append(s.garbage, pc)
}

// Sweep deletes the rows of dropped parcels, oldest first. It does not wait for tasks. then is called once, possibly
// before it returns.
func (s *Store) Sweep(then func(error)) {
	s.sweepers = append(s.sweepers, then)
	if len(s.sweepers) == 1 {
		s.sweep(nil)
	}
}

func (s *Store) sweep(err error) {
	if n := min(len(s.garbage), maxDeletes); n > 0 && err == nil {
		s.write(nil, nil, s.garbage[:n], false, func(err error) {
			if err == nil {
				s.garbage = slices.Delete(s.garbage, 0, n)
			}
			s.sweep(err)
		})
		return
	}
	waiting := s.sweepers
	s.sweepers = nil
	for _, then := range waiting {
		then(err)
	}
}
