package delivery

import (
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// Recovery precedes the first turn, in this order: LoadCursorCheckpoint for each journal that has a checkpoint,
// ReplayLedgerRecord in log order, SetRecoveredBounds for each partition with records, and FinishRecovery. Until
// FinishRecovery, the ledger may name groups and topics that the metadata does not have. On a follower, recovery
// continues with every round until the node leads.

// LoadCursorCheckpoint loads a journal's cursor checkpoint, which is borrowed.
func (s *Service) LoadCursorCheckpoint(journal int, position uint64, snapshot []byte) error {
	l := s.loops[journal].ledger
	if err := l.stateMachine.Load(snapshot); err != nil {
		return fmt.Errorf("cursor checkpoint of journal %d at ledger record %d: %w", journal, position, err)
	}
	l.lastAppliedSeq = wal.Sequence(position)
	l.lastSnapshotBytes, l.lastPackedBytes = len(snapshot), l.stateMachine.PackedBytes()
	return nil
}

// ReplayLedgerRecord applies one record of a journal's ledger, which is borrowed. A loop may call it for its own
// journal.
func (s *Service) ReplayLedgerRecord(journal int, r *wal.Record) error {
	l := s.loops[journal].ledger
	if r.Sequence <= l.lastAppliedSeq {
		return nil // already applied, or included in the checkpoint
	}
	if err := l.stateMachine.Apply(r.Value, 0, &l.effects); err != nil {
		return fmt.Errorf("ledger record %d of journal %d: %w", r.Sequence, journal, err)
	}
	l.effects.Reset()
	l.lastAppliedSeq = r.Sequence
	l.recordsSinceCheckpoint++
	l.bytesSinceCheckpoint += len(r.Value)
	return nil
}

// SetRecoveredBounds records the first and the last committed sequence that recovery found in a partition.
func (s *Service) SetRecoveredBounds(topic, id uint16, first, last wal.Sequence) {
	d := s.loopOf(topic, id)
	d.parts.add(&partition{topic: topic, id: id, journal: d.journal,
		Partition: logread.Partition{First: first, Last: last}})
}

// QuarantinePartition records that a partition is quarantined. If the partition has records, call SetRecoveredBounds
// first.
func (s *Service) QuarantinePartition(topic, id uint16) {
	if s.existingPartition(topic, id) == nil {
		s.SetRecoveredBounds(topic, id, 0, 0)
	}
	s.existingPartition(topic, id).quarantined = true
}

// KeepOrphanPartitions makes FinishRecovery keep partitions even if the metadata lacks their topics. It applies to the
// partitions that satisfy the function matches and may have messages. It returns, by topic id, how many partitions a
// topic must have to include the kept ones.
func (s *Service) KeepOrphanPartitions(matches func(topic, partition uint16) bool) map[uint16]uint16 {
	counts := map[uint16]uint16{}
	for _, d := range s.loops {
		for _, parts := range d.parts {
			for _, p := range parts {
				if p != nil && (p.Last > 0 || p.quarantined) && matches(p.topic, p.id) {
					p.keptAsOrphan, counts[p.topic] = true, max(counts[p.topic], p.id+1)
				}
			}
		}
	}
	return counts
}

// CursorCount returns the number of cursors in all journals.
func (s *Service) CursorCount() (n int) {
	for _, d := range s.loops {
		n += d.ledger.stateMachine.CursorCount()
	}
	return n
}

// Cursors yields every cursor of every journal.
func (s *Service) Cursors() iter.Seq[*ledger.Cursor] {
	return func(yield func(*ledger.Cursor) bool) {
		for _, d := range s.loops {
			for _, cur := range d.ledger.stateMachine.Cursors() {
				s.noteProgress()
				if !yield(cur) {
					return
				}
			}
		}
	}
}

// FinishRecovery ends recovery, once the metadata is complete. Partitions and cursors that the metadata does not have
// are forgotten, and groups without cursors start according to their policy.
func (s *Service) FinishRecovery() {
	if s.state.MetadataQuarantined {
		return // the set of groups is unknown, so no cursor may be removed or created
	}
	for _, d := range s.loops {
		d.readClock()
		d.reconcilePartitions()
		d.timerStore.Load(d.host.Meta().TopicByName(port.TimerTopic))
	}
	s.leadKafkaTransactions()
	s.Compaction().loadParcels(s.cfg.Host.Meta())
	for _, g := range s.cfg.Host.Meta().Groups() {
		s.openGroup(g)
	}
	for _, d := range s.loops {
		l := d.ledger
		for _, cur := range slices.Clone(l.stateMachine.Cursors()) {
			s.noteProgress()
			if s.groups.readerOf(cur.Key()) == nil {
				// the cursor's group or member was deleted, but the ledger had not recorded that yet
				l.stateMachine.Forget(cur)
			}
		}
		l.stateMachine.Hosted = s.groups.isHostedMember
		l.stateMachine.Restore(d.leaseNow, d.wallMs, &l.effects)
		for _, restored := range l.effects.RestoredLeases {
			rd := s.groups.readerOf(restored.Key)
			rd.group.disconnectedMembers.addLease(restored.Member, restoredLease{rd, restored.Sequence})
		}
		d.advisoryLeaseSaver.load()
		d.applyLedgerEffects(l)
		if !s.cfg.IsClustered {
			d.jobs.ForgetLostMessages()
		}
		if err := d.nativeTxnManager.LoadFromLedger(); err != nil {
			d.failLedger(l, fmt.Errorf("journal %d: %w", d.journal, err))
		}
	}
	for _, g := range s.groups {
		for rd := range g.readers() {
			rd.loop.rewindCursorIfBeyondEnd(rd)
			rd.lastSeqOfEarlierLeader = ledgerSeq(rd.part.Last)
			rd.cur.Committed(ledgerSeq(rd.part.StableEnd()))
		}
	}
	// Cursors has a fixed order, unlike the map s.groups, so the resulting ledger records are deterministic.
	for cur := range s.Cursors() {
		if rd := s.groups.readerOf(cur.Key()); rd != nil {
			rd.skipCancelledWaiters()
		}
	}
}

// reconcilePartitions drops the recovered partitions of deleted topics and marks those of dead-letter topics.
func (d *Loop) reconcilePartitions() {
	for id, parts := range d.parts {
		t, ok := d.topics.Topic(uint16(id))
		if !ok {
			if !slices.ContainsFunc(parts, func(p *partition) bool { return p != nil && p.keptAsOrphan }) {
				d.parts.forget(uint16(id))
			}
			continue
		}
		for _, p := range parts {
			if p != nil {
				p.holdsDeadLetters = isDeadLetterTopic(t.Name)
			}
		}
	}
}

// rewindCursorIfBeyondEnd handles a cursor that is beyond the end of its partition, which means that messages were
// lost. New messages will reuse the lost sequences, and the group would skip them. The cursor is therefore rewound to
// the partition's end, or to its ack floor if that is lower. The cursor is left alone if the lost messages may come
// back, because the partition is quarantined or other nodes have them.
func (d *Loop) rewindCursorIfBeyondEnd(rd *groupReader) {
	last := ledgerSeq(rd.part.Last)
	cursor := rd.cur.Stats().Last
	if cursor <= last {
		return
	}
	log := d.log.With(slog.Int("group", int(rd.group.id)), slog.Int("topic", int(rd.part.topic)),
		slog.Int("partition", int(rd.part.id)),
		slog.Uint64("cursor", uint64(cursor)), slog.Uint64("last", uint64(last)))
	if rd.part.quarantined || d.service.cfg.IsClustered {
		log.Error("group cursor is beyond the end of its partition: messages are missing; delivery resumes at the cursor",
			logevent.CursorBeyondEnd.Attr())
		return
	}
	log.Error("group cursor was beyond the end of its partition: messages are missing; redelivering what remains after its ack floor",
		logevent.CursorRewound.Attr())
	d.deadLetterWriter.Abandon(&rd.deadLetters)
	rd.cur.Truncate(last)
	d.service.rewinds = append(d.service.rewinds, Rewind{rd.part.topic, rd.part.id, rd.part.Last, wal.Sequence(cursor)})
}

// Rewind describes a cursor that had reached the sequence Reached, although its partition ends at Last.
type Rewind struct {
	Topic, Partition uint16
	Last, Reached    wal.Sequence
}

// TakeRewinds returns and forgets the cursors that FinishRecovery has moved back to the ends of their partitions.
func (s *Service) TakeRewinds() []Rewind {
	rewinds := s.rewinds
	s.rewinds = nil
	return rewinds
}

// HasLedgerRecords reports whether any record of a journal's ledger was applied, or included in its checkpoint.
func (s *Service) HasLedgerRecords(journal int) bool {
	return s.loops[journal].ledger.lastAppliedSeq > 0
}

// applyFollowerRound applies a committed round while another node leads.
func (d *Loop) applyFollowerRound(r *wal.Round) {
	l := d.ledger
	if l.journalCopyInProgress || l.fatalErr != nil {
		return
	}
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Ledger || mutant.Is("ledger-forgotten") {
			continue
		}
		for data := r.Data(e); len(data) > 0; {
			data = data[wal.PeekRecord(data, &rec):]
			l.fatalErr = d.service.ReplayLedgerRecord(d.journal, &rec)
			if l.fatalErr != nil {
				d.host.ReportFollowerFailure(d.journal, l.fatalErr)
				return
			}
		}
	}
	d.addTail(r)
}

// JoinedLedgerError returns the errors of all ledgers that can no longer be trusted, or nil if there are none.
func (s *Service) JoinedLedgerError() (err error) {
	for _, d := range s.loops {
		err = errors.Join(err, d.ledger.fatalErr)
	}
	return err
}

// BeginJournalCopy tells the service that a journal is being copied from another node. From then on, the journal's
// rounds are ignored and its cursors are not saved.
func (s *Service) BeginJournalCopy(journal int) { s.loops[journal].ledger.journalCopyInProgress = true }

// SnapshotCursors returns a snapshot of a journal's cursors, and the sequence of the last ledger record that it
// includes. ok is false if the journal's ledger has failed or is being copied from another node.
func (s *Service) SnapshotCursors(journal int) (cursors []byte, position uint64, ok bool) {
	d := s.loops[journal]
	if d.ledger.journalCopyInProgress || d.ledger.fatalErr != nil {
		return nil, 0, false
	}
	return d.ledger.stateMachine.AppendSnapshot(nil, d.leaseNow, d.wallMs), uint64(d.ledger.lastAppliedSeq), true
}

// Close is called after the last turn. It releases all memory and saves the cursors, so that the next start has little
// to replay. Uncommitted ledger records are lost, as in a crash; their requests got no response.
func (s *Service) Close() {
	for _, g := range s.groups {
		for rd := range g.readers() {
			rd.releaseColdReads()
		}
	}
	for _, d := range s.loops {
		d.ledger.serviceClosing = true
		if d.ledger.recordsSinceCheckpoint > 0 || d.ledger.unsavedCheckpointSeq != 0 {
			d.saveCursorCheckpoint(d.ledger)
		}
		d.refuseReads()
		d.lagSampler.records.close()
		d.ageFinder.close()
		d.compactor.Close()
		d.tail.Close()
	}
}
