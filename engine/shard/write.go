package shard

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// atomicWriteQueue is a shard's backlog of atomic writes. An atomic write is a ledger record and messages that must
// share a round. These writes are throttled and refused like publishes. They have their own queue so that they never
// delay the ledger records of ACKs.
type atomicWriteQueue struct {
	container.Deque[*port.Write]
	// headMissedLastRound is set if the first write did not fit the last round, or had to pause. It goes first in the
	// next one.
	headMissedLastRound bool
	// paused says whether writes must wait for writeback or for a follower's catch-up. It is read before publishes are
	// appended, because they would otherwise always use up the throttle's allowance first.
	paused bool
	// lightBytesInPause counts the light writes that have passed the current pause.
	lightBytesInPause int
	scratchAppends    []wal.Append // reused by appendWriteRecords
}

func (q *atomicWriteQueue) setPaused(paused bool) {
	q.paused = paused
	if !paused {
		q.lightBytesInPause = 0
	}
}

// mustPause reports whether w has to wait. Like light publishes, light writes continue for one full round in each
// pause.
func (q *atomicWriteQueue) mustPause(w *port.Write, roundBytes int) bool {
	return q.paused && (w.Size() > fairqueue.LightBytesPerTopic(roundBytes) || q.lightBytesInPause >= roundBytes)
}

// fillRound fills the gathering round from all backlogs.
func (s *Shard) fillRound() {
	s.atomicWriteBacklog.setPaused(s.mustPauseBulkWrites())
	if s.atomicWriteBacklog.headMissedLastRound {
		if records, _ := s.journal.Gathered(); records == 0 {
			s.atomicWriteBacklog.headMissedLastRound = false
			s.appendAtomicWrites()
		}
	}
	s.appendBacklogs()
	s.appendAtomicWrites()
}

// unflushedReserveBytes is how far quiet topics and ACKs may take a leader beyond Config.MaxUnflushedBytes. It exceeds
// the largest round, because the last bulk write before the pause may be that large.
const unflushedReserveBytes = 24 << 20

// mustPauseBulkWrites reports whether writeback, a leader's journal or its commits lag, or publishes are throttled for a
// follower's catch-up.
func (s *Shard) mustPauseBulkWrites() bool {
	unwritten, l := s.storeLoop.pendingWritebackBytes.Load(), s.repl.leader()
	if s.writesBehind {
		waiting := s.journal.UnflushedBytes()
		if l != nil {
			waiting = max(waiting, l.uncommittedBytes())
		}
		if waiting > s.cfg.MaxUnflushedBytes {
			return true
		}
		unwritten += waiting // they stay in memory until their writeback too
	}
	return unwritten > s.cfg.MaxWritebackLagBytes || (l != nil && l.mustThrottlePublishes())
}

// appendAtomicWrites appends or refuses writes until one has to wait.
func (s *Shard) appendAtomicWrites() {
	for s.atomicWriteBacklog.Len() > 0 && !(s.atomicWriteBacklog.headMissedLastRound && mutant.Is("write-split")) {
		w := *s.atomicWriteBacklog.Front()
		refusal, wait := s.appendAtomicWrite(w)
		if wait {
			return
		}
		s.atomicWriteBacklog.Pop()
		if refusal != nil {
			w.Refuse(refusal)
		}
	}
}

// appendAtomicWrite tries to add w to the gathering round. It returns a refusal if w is refused. The result wait is
// true if w must be retried later. On success it returns nil and false.
func (s *Shard) appendAtomicWrite(w *port.Write) (_ *port.Refusal, wait bool) {
	if r := s.checkAtomicWrite(w); r != nil {
		return r, false
	}
	full := s.spaceRefusal()
	switch {
	case w.AllowOnFullDisk:
	case full != nil && w.ReclaimsSpace:
		if !s.fitsInReserve(w) {
			s.storeLoop.requestSweep() // until a sweep, data counts both in the journal and in segments
			return full, false
		}
	case full != nil:
		return full, false
	case s.atomicWriteBacklog.mustPause(w, s.cfg.FullRoundBytes):
		s.atomicWriteBacklog.headMissedLastRound = true
		return nil, true
	}
	_, before := s.journal.Gathered()
	err := s.appendWriteRecords(w)
	switch {
	case err == nil:
		_, after := s.journal.Gathered()
		if l := s.repl.leader(); l != nil {
			l.chargeThrottle(after - before)
		}
		if q := &s.atomicWriteBacklog; q.paused && !w.AllowOnFullDisk {
			q.lightBytesInPause += after - before
		}
		return nil, false
	case errors.Is(err, wal.ErrRecordTooLarge):
		return port.NewRefusal(protocol.CodeInternal, err.Error()), false
	}
	s.atomicWriteBacklog.headMissedLastRound = errors.Is(err, wal.ErrRoundFull)
	s.handleAppendError(err)
	if full != nil && errors.Is(err, wal.ErrJournalFull) {
		return full, false
	}
	return nil, true
}

// checkAtomicWrite returns why the shard or one of w's partitions takes no records, or nil.
func (s *Shard) checkAtomicWrite(w *port.Write) *port.Refusal {
	if f := s.publishRefusal(); f != nil {
		return f
	}
	for i := range w.Messages {
		m := &w.Messages[i]
		if code, text := s.checkPartitionWritable(m.Topic, m.Partition, m.Incarnation); code != 0 {
			return &port.Refusal{Code: code, Text: text, MessageIndex: i}
		}
		if refusal := s.partitionMemory.admit(s.ensurePartition(m.Topic, m.Partition)); refusal != nil {
			refusal.MessageIndex = i
			return refusal
		}
	}
	for _, st := range w.GateChanges {
		if code, text := s.checkPartitionWritable(st.Topic, st.Partition, st.Incarnation); code != 0 && st.Opens {
			return port.NewRefusal(code, text)
		}
	}
	return nil
}

// checkPartitionWritable returns an error code and text if a partition accepts no records, and otherwise the code 0.
func (s *Shard) checkPartitionWritable(topic, partition uint16, incarnation uint64) (protocol.ErrorCode, string) {
	if s.deletedTopics.has(topic) || incarnation != s.topicIDRecycler.incarnationOf(topic) {
		return protocol.CodeUnknownTopic, port.TopicDeletedText
	}
	switch text := s.ensurePartition(topic, partition).quarantineErrorText; {
	case text == "", s.storeLoop.hiddenTopicDamage.damagedBeforeSequence(topic) != 0:
		return 0, ""
	case s.repl != nil && !s.repl.leadsDespiteDamage.Load():
		return protocol.CodeReadOnlyDegraded, damagedLeaderText
	default:
		return protocol.CodeInternal, text
	}
}

// appendWriteRecords assigns sequences to the records of w and appends them. On an error it rolls the sequences back.
func (s *Shard) appendWriteRecords(w *port.Write) error {
	list, value, nowMs := s.atomicWriteBacklog.scratchAppends[:0], w.Changes.Bytes(), s.cfg.WallMs()
	for i := range w.Messages {
		m := &w.Messages[i]
		part, rec := s.ensurePartition(m.Topic, m.Partition), m.Record
		rec.Sequence, rec.LeaderEpoch = part.lastAppendedSeq+1, s.epoch
		rec.TimestampMs, rec.DelayMs =
			part.dueTimeAssigner.assignTimestampAndDelay(nowMs, part.lastTimestampMs, rec.DelayMs, m.DueMs)
		part.lastAppendedSeq, part.lastTimestampMs = rec.Last(), rec.TimestampMs
		if m.DueTimeOffset != 0 {
			// The timestamp is in the future if the clock was set back. Delivery does not wait for a future timestamp,
			// so the due time counts from the present in that case.
			dueMs := min(rec.TimestampMs, nowMs) + uint64(wal.RoundDelay(rec.DelayMs))
			binary.BigEndian.PutUint64(value[m.DueTimeOffset:], dueMs)
		}
		if m.SequenceOffset != 0 {
			binary.BigEndian.PutUint64(value[m.SequenceOffset:], uint64(rec.Sequence))
		}
		list = append(list, wal.Append{Stream: part.stream, Record: rec})
	}
	s.fillPartitionEnds(w)
	list = append(list, wal.Append{Stream: wal.StreamID{Kind: wal.Ledger}, Record: wal.Record{
		Sequence: s.ledgerSeq + 1, ProducerSeq: w.ProposalID(), TimestampMs: nowMs, LeaderEpoch: s.epoch, Value: value,
	}})
	if n := len(w.Messages); mutant.Is("write-split") && n > 0 && s.journal.AppendAll(list[:n], false) == nil {
		w.Messages = nil
		return wal.ErrRoundFull
	}
	err := s.journal.AppendAll(list, w.AllowOnFullDisk)
	if err == nil {
		s.ledgerSeq++
		for i := range w.GateChanges {
			s.setTxnGate(&w.GateChanges[i].Gate, w.GateChanges[i].Opens)
		}
	} else {
		for i := range w.Messages {
			m := &w.Messages[i]
			s.ensurePartition(m.Topic, m.Partition).lastAppendedSeq -= wal.Sequence(m.Record.Count())
		}
	}
	clear(list)
	s.atomicWriteBacklog.scratchAppends = list
	return err
}
