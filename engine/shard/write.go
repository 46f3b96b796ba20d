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
	shard *Shard
	// headMissedLastRound is set if the first write did not fit the last round, or had to pause. It goes first in the
	// next one.
	headMissedLastRound bool
	// paused says whether writes must wait for writeback or for a follower's catch-up. It is read before publishes are
	// appended, because they would otherwise always use up the throttle's allowance first.
	paused bool
	// lightBytesInPause counts the light writes that have passed the current pause.
	lightBytesInPause int
	scratchAppends    []wal.Append // reused by appendRecords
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

// appendAll appends or refuses writes until one has to wait.
func (q *atomicWriteQueue) appendAll() {
	for q.Len() > 0 && !(q.headMissedLastRound && mutant.Is("write-split")) {
		w := *q.Front()
		refusal, wait := q.appendWrite(w)
		if wait {
			return
		}
		q.Pop()
		if refusal != nil {
			w.Refuse(refusal)
		}
	}
}

// appendWrite tries to add w to the gathering round. It returns a refusal if w is refused. The result wait is
// true if w must be retried later. On success it returns nil and false.
func (q *atomicWriteQueue) appendWrite(w *port.Write) (_ *port.Refusal, wait bool) {
	s := q.shard
	if r := q.check(w); r != nil {
		return r, false
	}
	full := s.space.refusal()
	switch {
	case w.AllowOnFullDisk:
	case full != nil && w.ReclaimsSpace:
		if !s.space.fitsInReserve(w) {
			s.storeLoop.requestSweep() // until a sweep, data counts both in the journal and in segments
			return full, false
		}
	case full != nil:
		return full, false
	case q.mustPause(w, s.cfg.FullRoundBytes):
		q.headMissedLastRound = true
		return nil, true
	}
	_, before := s.journal.Gathered()
	err := q.appendRecords(w)
	switch {
	case err == nil:
		_, after := s.journal.Gathered()
		if l := s.repl.leader(); l != nil {
			l.chargeThrottle(after - before)
		}
		if q.paused && !w.AllowOnFullDisk {
			q.lightBytesInPause += after - before
		}
		return nil, false
	case errors.Is(err, wal.ErrRecordTooLarge):
		return port.NewRefusal(protocol.CodeInternal, err.Error()), false
	}
	q.headMissedLastRound = errors.Is(err, wal.ErrRoundFull)
	s.handleAppendError(err)
	if full != nil && errors.Is(err, wal.ErrJournalFull) {
		return full, false
	}
	return nil, true
}

// check returns why the shard or one of w's partitions takes no records, or nil.
func (q *atomicWriteQueue) check(w *port.Write) *port.Refusal {
	s := q.shard
	if f := s.publishRefusal(); f != nil {
		return f
	}
	for i := range w.Messages {
		m := &w.Messages[i]
		if code, text := q.checkPartition(m.Topic, m.Partition, m.Incarnation); code != 0 {
			return &port.Refusal{Code: code, Text: text, MessageIndex: i}
		}
		if refusal := s.partitions.memory.admit(s.partitions.ensure(m.Topic, m.Partition)); refusal != nil {
			refusal.MessageIndex = i
			return refusal
		}
	}
	for _, st := range w.GateChanges {
		if code, text := q.checkPartition(st.Topic, st.Partition, st.Incarnation); code != 0 && st.Opens {
			return port.NewRefusal(code, text)
		}
	}
	return nil
}

// checkPartition returns an error code and text if a partition accepts no records, and otherwise the code 0.
func (q *atomicWriteQueue) checkPartition(topic, partition uint16, incarnation uint64) (protocol.ErrorCode, string) {
	s := q.shard
	if s.partitions.isGone(topic, incarnation) {
		return protocol.CodeUnknownTopic, port.TopicDeletedText
	}
	switch text := s.partitions.ensure(topic, partition).quarantineErrorText; {
	case text == "", s.storeLoop.hiddenTopicDamage.damagedBeforeSequence(topic) != 0:
		return 0, ""
	case s.repl != nil && !s.repl.leadsDespiteDamage.Load():
		return protocol.CodeReadOnlyDegraded, damagedLeaderText
	default:
		return protocol.CodeInternal, text
	}
}

// appendRecords assigns sequences to the records of w and appends them. On an error it rolls the sequences back.
func (q *atomicWriteQueue) appendRecords(w *port.Write) error {
	s := q.shard
	list, value, nowMs := q.scratchAppends[:0], w.Changes.Bytes(), s.cfg.WallMs()
	for i := range w.Messages {
		m := &w.Messages[i]
		part, rec := s.partitions.ensure(m.Topic, m.Partition), m.Record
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
	s.partitions.fillPartitionEnds(w)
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
			s.partitions.setTxnGate(&w.GateChanges[i].Gate, w.GateChanges[i].Opens)
		}
	} else {
		for i := range w.Messages {
			m := &w.Messages[i]
			s.partitions.ensure(m.Topic, m.Partition).lastAppendedSeq -= wal.Sequence(m.Record.Count())
		}
	}
	clear(list)
	q.scratchAppends = list
	return err
}
