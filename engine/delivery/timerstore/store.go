// Package timerstore keeps delayed messages after retention has removed their segments. A Store runs in each delivery
// loop of the leader, for that loop's journal.
//
// Retention removes whole segments, but a delayed message has to outlive the other messages of its segment. Before a
// trim, the leader therefore copies delayed records unchanged into parcels. A parcel consists of one record of
// port.TimerTopic and one row of ParcelTable. Both are in the same journal as the source partition, and are committed
// together. Replication, recovery, catch-up and backup treat them like any other record and row.
//
// The package has no locks, so call it only in its loop's turn or while the loops are paused.
package timerstore

import (
	"cmp"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Config is what a Store needs from the loop that runs it.
type Config struct {
	Journal, JournalCount int
	JournalOf             port.Placement
	MaxParcelBytes        int
	Logger                *slog.Logger
	Now                   func() time.Duration // the monotonic clock
	Topics                *port.RegistryHolder
	// EnsureTopic creates a topic unless it exists. It is called only while the loops are paused, and calls done once,
	// during the same pause or a later one.
	EnsureTopic func(name string, partitions uint16, done func(topic uint16, err error))
	Ledger      Ledger
	Disks       port.Disks
	Partitions  Partitions
	Reads       *logread.Store
	Scanner     *logread.DelayedScanner
}

// Ledger reads and writes the keyed tables of a journal's ledger.
type Ledger interface {
	Table(id ledger.TableID) *ledger.Table
	// Propose starts a write. If it returns a refusal, w.Done is not called.
	Propose(w *port.Write) *port.Refusal
}

// Partitions looks up the partitions of the journal.
type Partitions interface {
	// Get returns a partition, or nil if it is unknown.
	Get(topic, id uint16) *Partition
	// Ensure returns a partition of an existing topic, which it creates on first use.
	Ensure(topic, id uint16) *Partition
}

// Store manages the parcels of one journal. It runs its tasks one at a time, in order, and each task has at most one
// write in flight.
type Store struct {
	cfg Config

	timerTopicPartition   *logread.Partition // this journal's partition of port.TimerTopic; nil until that topic exists
	timerTopicIncarnation uint64
	// unusedRowKeys has the row keys of unused parcels. Those rows are deleted before anything else is written.
	unusedRowKeys []string
	tasks         container.Deque[func()] // the queued tasks, of which the first is running
	warnedAt      time.Duration
	ends          parcelEnds
	peerReserve   peerReserve
}

// New returns a store without parcels; see Load.
func New(cfg Config) *Store { return &Store{cfg: cfg} }

func (ts *Store) enqueueTask(task func()) {
	ts.tasks.Push(task)
	if ts.tasks.Len() == 1 {
		task()
	}
}

func (ts *Store) endTask() {
	ts.tasks.Pop()
	if ts.tasks.Len() > 0 {
		(*ts.tasks.Front())()
	}
}

// takeWarningPermit rate-limits the log: it reports true at most once an hour.
func (ts *Store) takeWarningPermit() bool {
	if ts.warnedAt != 0 && ts.cfg.Now()-ts.warnedAt < time.Hour {
		return false
	}
	ts.warnedAt = max(ts.cfg.Now(), 1)
	return true
}

func (ts *Store) useTimerTopic(id uint16) {
	t, _ := ts.cfg.Topics.Topic(id)
	for i := range t.Partitions {
		if ts.cfg.JournalOf(id, i) == ts.cfg.Journal {
			ts.timerTopicPartition, ts.timerTopicIncarnation = ts.cfg.Partitions.Ensure(id, i).log, t.Incarnation
			ts.cfg.Reads.TimerStoreStream, ts.timerTopicPartition.HoldsParcels = ts.timerTopicPartition.Stream, true
			return
		}
	}
}

// Drop removes the matching parcels from p and queues their rows for deletion. It reports whether any matched.
func (ts *Store) Drop(p *Partition, matches func(*Parcel) bool) bool {
	before := len(p.parcels)
	p.parcels = slices.DeleteFunc(p.parcels, func(pc *Parcel) bool {
		if !matches(pc) {
			return false
		}
		ts.unusedRowKeys = append(ts.unusedRowKeys, string(pc.key()))
		return true
	})
	return len(p.parcels) < before
}

// deleteUnusedRows deletes the rows of dropped parcels.
func (ts *Store) deleteUnusedRows(then func(error)) {
	n := min(len(ts.unusedRowKeys), maxDeletesPerWrite)
	if n == 0 {
		ts.unusedRowKeys = nil
		then(nil)
		return
	}
	w := &port.Write{AllowOnFullDisk: true}
	for _, key := range ts.unusedRowKeys[:n] {
		w.Changes.Delete(ParcelTable, []byte(key))
	}
	port.ProposeThen(ts.cfg.Ledger.Propose, w, func(err error) {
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
func (ts *Store) writeParcel(pc *Parcel, records []byte, reclaims bool, then func(error)) {
	key := pc.key()
	if ts.timerTopicPartition == nil {
		then(errNoTimerTopic)
		return
	}
	if reclaims && ts.cfg.Disks.FreeSpace(ts.cfg.Journal).PeersFull {
		reclaims = ts.peerReserve.take(ts.cfg.Now(), len(records))
	}
	w := &port.Write{ReclaimsSpace: reclaims}
	w.Changes.Put(ParcelTable, key, pc.value())
	w.Messages = []port.WriteMessage{{
		Topic: ts.timerTopicPartition.Stream.Topic, Partition: ts.timerTopicPartition.Stream.Partition,
		Incarnation: ts.timerTopicIncarnation,
		Record:      wal.Record{Value: records}, SequenceOffset: w.Changes.Len() - 8,
	}}
	port.ProposeThen(ts.cfg.Ledger.Propose, w, func(err error) {
		if err == nil {
			value, _ := ts.cfg.Ledger.Table(ParcelTable).Get(key)
			stored, _ := decodeParcel(string(key), value)
			pc.recordSeq = stored.recordSeq
		}
		then(err)
	})
}

// Load reads ParcelTable and attaches each parcel to its partition. It runs when the node becomes the leader.
// timerTopic is nil if port.TimerTopic does not exist.
func (ts *Store) Load(timerTopic *metadata.Topic) {
	if timerTopic != nil {
		ts.useTimerTopic(timerTopic.ID)
	}
	var owners []*Partition
	for key, value := range ts.cfg.Ledger.Table(ParcelTable).All() {
		pc, ok := decodeParcel(key, value)
		if !ok || ts.timerTopicPartition == nil {
			ts.unusedRowKeys = append(ts.unusedRowKeys, key)
			continue
		}
		if t, ok := ts.cfg.Topics.Topic(pc.topic); ok && t.Incarnation == pc.incarnation && pc.partition < t.Partitions {
			p := ts.cfg.Partitions.Ensure(pc.topic, pc.partition)
			p.parcels = append(p.parcels, &pc)
			if len(p.parcels) == 1 {
				owners = append(owners, p)
			}
		}
	}
	if len(ts.unusedRowKeys) > 0 {
		ts.cfg.Logger.Error("the timer store lacks delayed messages that the ledger names; they are lost",
			logevent.TimerParcelsLost.Attr(), slog.Int("journal", ts.cfg.Journal),
			slog.Int("blocks", len(ts.unusedRowKeys)))
	}
	for _, p := range owners {
		slices.SortFunc(p.parcels, func(a, b *Parcel) int { return cmp.Compare(a.Span.First, b.Span.First) })
	}
}

// CommitDrops deletes the rows of the parcels that were dropped, including those that an earlier attempt failed to
// delete. It calls done once, possibly before it returns.
func (ts *Store) CommitDrops(done func(error)) {
	if len(ts.unusedRowKeys) == 0 {
		done(nil)
		return
	}
	ts.enqueueTask(func() {
		ts.deleteUnusedRows(func(err error) {
			done(err)
			ts.endTask()
		})
	})
}

// RowCount returns the number of parcels that the ledger lists. It also works on a follower.
func (ts *Store) RowCount() int { return ts.cfg.Ledger.Table(ParcelTable).Len() }

// Rows yields the parcels that the ledger lists.
func (ts *Store) Rows() iter.Seq[compact.ParcelRow] {
	return ParcelRows(ts.cfg.Ledger.Table(ParcelTable))
}

// ParcelRows yields the parcels in a ParcelTable. Their rows do not record a size, so each gets the same weight.
func ParcelRows(table *ledger.Table) iter.Seq[compact.ParcelRow] {
	return func(yield func(compact.ParcelRow) bool) {
		for key, value := range table.All() {
			pc, ok := decodeParcel(key, value)
			row := compact.ParcelRow{
				Topic: pc.topic, Partition: pc.partition, Incarnation: pc.incarnation,
				First: wal.Sequence(pc.Span.First),
				Last:  wal.Sequence(pc.Span.Last), MessageCount: int(pc.Span.Count), Bytes: 1, RecordSeq: pc.recordSeq,
			}
			if ok && !yield(row) {
				return
			}
		}
	}
}
