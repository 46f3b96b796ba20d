package delivery

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/delivery/timerstore"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

func newTimerStore(d *Loop, maxParcelBytes int) *timerstore.Store {
	cfg := &d.service.cfg
	return timerstore.New(timerstore.Config{
		Journal: d.journal, JournalCount: len(cfg.Sleepers), JournalOf: cfg.JournalOf, MaxParcelBytes: maxParcelBytes,
		Logger: d.log, Now: func() time.Duration { return d.monotonicNow },
		Topics: cfg.Topics, EnsureTopic: cfg.Host.EnsureTopic, Ledger: &d.tableWriter, Disks: port.DisksOf(cfg.Journals),
		Partitions: timerPartitions{d}, Reads: d.diskReads, Scanner: &d.delayedScanner,
	})
}

// timerPartitions implements timerstore.Partitions.
type timerPartitions struct{ loop *Loop }

func (t timerPartitions) Get(topic, id uint16) *timerstore.Partition {
	if p := t.loop.parts.get(topic, id); p != nil {
		return &p.parcels
	}
	return nil
}

func (t timerPartitions) Ensure(topic, id uint16) *timerstore.Partition {
	return &t.loop.ensurePartition(topic, id).parcels
}

// timerReaders implements timerstore.Readers.
type timerReaders struct{ *partition }

func (p timerReaders) FirstSeqAfterPendingTrim() wal.Sequence { return p.firstSeqAfterPendingTrim() }

func (p timerReaders) MayNeed(span *ledger.Span) bool {
	return slices.ContainsFunc(p.readers, func(rd *groupReader) bool {
		return !rd.group.temporary &&
			(!rd.cur.Recorded() || rd.cur.Next() <= span.Last || rd.cur.MayHold(span.First, span.Last))
	})
}

func (p timerReaders) MayHaveUnfinished(first, last wal.Sequence) bool {
	return slices.ContainsFunc(p.readers, func(rd *groupReader) bool {
		return !rd.group.temporary && rd.cur.MayHold(ledgerSeq(first), ledgerSeq(last))
	})
}

func (p timerReaders) HasUnfinished(rec *wal.Record) bool {
	for _, rd := range p.readers {
		for seq := rec.Sequence; seq <= rec.Last() && !rd.group.temporary; seq++ {
			if rd.cur.Holds(ledgerSeq(seq), dueMs(rec)) {
				return true
			}
		}
	}
	return false
}

// PreserveDelayedBeforeTrim prepares the trims that retention proposes in e.Found; see timerstore.Store.PrepareTrim.
func (s *Service) PreserveDelayedBeforeTrim(e *wal.Expiry, done func([]wal.Beginning)) {
	if t, _ := s.cfg.Topics.Topic(e.Topic); t.Settings.Compacted() {
		s.Compaction().prepareTrim(e, done)
		return
	}
	s.loopOf(e.Topic, e.Found[0].Partition).timerStore.PrepareTrim(e, done)
}

// ExpireParcels applies a topic's retention to its parcels. A parcel stays until all its messages have expired and
// every group that is not temporary has finished them. If e.KeepDelayed is false, all parcels are dropped. For a
// compacted topic it returns the new start sequences of the partitions, which the caller has to commit.
func (s *Service) ExpireParcels(t *metadata.Topic, e *wal.Expiry) (starts []wal.Beginning) {
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		if p != nil && p.compactionState != nil {
			if start := p.compactionState.ExpiredBefore(e); start > p.RemovedBefore {
				starts = append(starts, wal.Beginning{Partition: i, First: start})
			}
		}
	}
	s.DropExpiredParcels(t, e, s.FindExpiredParcels(t, e))
	return starts
}

// ParcelSet is a set of parcels in the timer store.
type ParcelSet map[*timerstore.Parcel]bool

// FindExpiredParcels returns those parcels of a topic in the timer store that ExpireParcels would drop.
func (s *Service) FindExpiredParcels(t *metadata.Topic, e *wal.Expiry) ParcelSet {
	found := ParcelSet{}
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		if p == nil {
			continue
		}
		for _, pc := range p.parcels.Between(0, logread.AllSequences) {
			if p.parcels.Expired(pc, e) {
				found[pc] = true
			}
		}
	}
	return found
}

// DropExpiredParcels drops the parcels that FindExpiredParcels returned for e. It checks each of them again, because a
// group may have been created or reset since.
func (s *Service) DropExpiredParcels(t *metadata.Topic, e *wal.Expiry, found ParcelSet) {
	if len(found) == 0 {
		return
	}
	for i := range t.Partitions {
		p := s.existingPartition(t.ID, i)
		stillExpired := func(pc *timerstore.Parcel) bool { return found[pc] && p.parcels.Expired(pc, e) }
		if p != nil && s.loops[p.journal].timerStore.Drop(&p.parcels, stillExpired) {
			s.DropRemovedMessages(t.ID, i)
		}
	}
}

// ReclaimParcels deletes the rows of unused parcels, and returns the sequences to which the partitions of TimerTopic
// may be trimmed.
func (s *Service) ReclaimParcels() (found []wal.Beginning) {
	for _, d := range s.loops {
		if d.ledger.fatalErr != nil {
			continue
		}
		if target, ok := d.timerStore.Reclaim(); ok {
			found = append(found, target)
		}
	}
	return found
}

// TimerStats counts a topic's spans and the messages that it has in the timer store. Only the leader has these numbers.
type TimerStats struct {
	// Spans counts the ranges of delayed messages (ledger.Span) in the cursors of all groups. Stored counts the
	// messages in parcels.
	Spans, Stored uint64
}

func (t *TimerStats) addPartition(p *partition) {
	for _, rd := range p.readers {
		t.Spans += uint64(rd.cur.Spans())
	}
	for _, pc := range p.parcels.Between(0, p.First) {
		t.Stored += uint64(pc.Span.Count)
	}
}
