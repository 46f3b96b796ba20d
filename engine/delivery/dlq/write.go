package dlq

import (
	"errors"
	"log/slog"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// readAndPropose reads the original message of a dead letter, and then proposes the dead letter. The message's
// EXHAUSTED ledger entry must be committed, and the caller must have counted the dead letter in operationsInFlight.
func (x *Writer) readAndPropose(l *deadLetter) {
	l.state = deadLetterReading
	if p, seq := l.source.Partition, wal.Sequence(l.seq); p.InRemovedGap(seq) {
		x.onMessageRead(l, logread.Outcome{})
	} else {
		x.cfg.Reads.Get(p, seq, logread.RetryReadBytes, func(o logread.Outcome) { x.onMessageRead(l, o) })
	}
}

// onMessageRead handles the result of reading a dead letter's original message.
func (x *Writer) onMessageRead(l *deadLetter, o logread.Outcome) {
	switch topic, partition, sequence := l.logAttrs(); {
	case l.state == deadLetterFinished:
	case l.source.Partition.InRemovedGap(wal.Sequence(l.seq)), o.Next > o.From:
		x.cfg.Logger.Warn("retention or compaction removed a message before it could be dead-lettered",
			logevent.DeadLetterSourceRemoved.Attr(), topic, partition, sequence)
		l.source.Cursor.Drop(l.seq)
		x.finish(l, 0)
	case o.Err != nil:
		x.operationsInFlight--
		l.state = deadLetterQueued
		pause := logread.NoMemoryRetryDelay
		if !errors.Is(o.Err, wal.ErrNoMemory) {
			pause = MaxBackoff
			x.cfg.Logger.Error("cannot read a message to dead-letter it; keeping the message",
				logevent.DeadLetterReadFailed.Attr(), topic, partition, sequence, slog.Any("err", o.Err))
			x.respondToNacks(l, protocol.CodeDLQUnavailable, textDeadLetterUnwritable)
		}
		x.readRetryTimers.Add(x.cfg.Clock.Now()+pause, l)
	default:
		wal.PeekRecord(o.Records, &x.scratchRecord)
		x.propose(l, &x.scratchRecord)
	}
}

func (x *Writer) keyOf(l *deadLetter) Key {
	target, p := x.queueOf(l.source.Group).targetPartition, l.source.Partition
	return Key{target.Stream.Topic, p.Stream.Topic, p.Stream.Partition, uint64(l.seq)}
}

// propose builds the dead letter l from its original message and proposes it to the journal. rec is the record that
// contains the message, and is borrowed.
func (x *Writer) propose(l *deadLetter, rec *wal.Record) {
	p, m := l.source.Partition, &x.scratchMessage
	topic, ok := x.cfg.Topics.Topic(p.Stream.Topic)
	if !ok || !l.source.Cursor.Parked(l.seq) {
		x.finish(l, 0) // the topic was deleted, or the cursor moved
		return
	}
	if err := x.cfg.Expander.ReadMessage(p, rec, wal.Sequence(l.seq), m); err != nil {
		x.onMessageRead(l, logread.Outcome{Err: err})
		return
	}
	e := deadletter.Envelope{
		TopicID: p.Stream.Topic, Partition: p.Stream.Partition, Sequence: uint64(l.seq), Topic: []byte(topic.Name),
		ProducerID: rec.ProducerID, ProducerSeq: m.ProducerSeq, PublishedMs: rec.TimestampMs, EndedMs: l.exhaustedAtMs,
		Attempts: uint16(min(l.failedAttempts, 1<<16-1)), Reason: deadletter.Reason(l.reason),
		Flags: rec.Flags & wal.FlagTombstone,
	}
	if rec.Flags&wal.FlagBatch != 0 && m.Value == nil {
		e.Flags |= deadletter.FlagTombstone
	}
	text, givenUp := ledger.FailureDetails(l.source.Cursor, l.seq)
	m.Headers = deadLetterHeaders(&m.Message, text, givenUp)
	x.scratchEnvelope = e.AppendHeader(x.scratchEnvelope[:0])
	x.lastProposalID += uint64(x.cfg.JournalCount)
	l.state, l.proposalID = deadLetterProposed, x.lastProposalID
	l.proposedSizeBytes = int64(wal.RecordSize(len(m.Key), len(x.scratchEnvelope)+len(m.Value)+len(m.Headers)))
	x.proposedBytes += l.proposedSizeBytes
	key := x.keyOf(l)
	if old := x.proposedLetters[key]; old != nil && old != l {
		// A deleted group of the same name has proposed the same dead letter. Forget that proposal. Whichever of the
		// two commits first finishes the new dead letter.
		x.finish(old, 0)
	}
	x.proposedLetters[key] = l
	x.cfg.Loop.FlushJournalsLater()
	if err := x.proposeRecord(l.proposalID, key.deadLetterTopicID, topic, m.Message, rec); err != nil {
		x.onRefused(l, err.Error())
	}
}

// proposeRecord proposes a dead-letter record whose value is x.scratchEnvelope followed by the value of m. A message
// from a batch is written as a batch of one, so that it keeps its properties. The record's timestamp is never earlier
// than the original's, even if this node's clock is behind. TRACE relies on that when it searches for dead letters.
func (x *Writer) proposeRecord(
	id uint64, target uint16, topic port.Topic, m batch.Message, orig *wal.Record,
) error {
	log, ok := x.cfg.Journals.(port.RecordLog)
	if !ok {
		return x.cfg.Journals.ProposeMessage(target, 0, id, m.Key, x.scratchEnvelope, m.Value)
	}
	buf, flags := bytebufferpool.Get(), orig.Flags&wal.FlagBatch
	defer bytebufferpool.Put(buf)
	buf.B = append(append(buf.B, x.scratchEnvelope...), m.Value...)
	// The error text is a header, and only a batch can hold headers.
	if flags == 0 && len(m.Headers) > 0 {
		if flags = wal.FlagBatch; len(m.Key) == 0 {
			m.Key = nil
		}
	}
	if flags != 0 {
		m.Value = buf.B
		// Version 1 consumers cannot receive a key this long, so the key moves into a header.
		if len(m.Key) > protocol.MaxKeyLen {
			m.Key, m.Headers = nil, m.Headers.With(nil, batch.KeyHeader, m.Key)
		}
		x.cfg.Builder.Reset()
		if !x.cfg.Builder.Add(&m) {
			return wal.ErrRecordTooLarge
		}
		m.Key, buf.B = nil, x.cfg.Builder.Finish(buf.B[:0], batch.None)
	}
	return log.ProposeRecord(target, 0, id, &wal.Record{
		Flags: flags, ProducerSeq: topic.Incarnation, TimestampMs: orig.TimestampMs, Key: m.Key, Value: buf.B,
	})
}

// DecodeKey returns the key of the dead letter in rec, a record of the dead-letter topic p.
func (x *Writer) DecodeKey(p *logread.Partition, rec *wal.Record) (key Key, ok bool) {
	if x.cfg.Expander.ReadMessage(p, rec, rec.Sequence, &x.scratchMessage) != nil {
		return key, false
	}
	var e deadletter.Envelope
	_, err := e.Decode(x.scratchMessage.Value)
	return Key{p.Stream.Topic, e.TopicID, e.Partition, e.Sequence}, err == nil
}

// OnCommitted finishes the original message once its dead letter is committed, by queueing a DROP ledger entry.
func (x *Writer) OnCommitted(key Key) {
	if l := x.proposedLetters[key]; l != nil {
		q := x.queueOf(l.source.Group)
		q.lastWriteFailed, q.backoff = false, 0
		l.source.Cursor.Drop(l.seq)
		x.finish(l, 0)
	}
}

// OnRefused handles a proposed dead letter that was not stored. The proposal id modulo the number of journals is the
// journal of the writer that proposed it.
func (x *Writer) OnRefused(proposal uint64, reason string) {
	for _, l := range x.proposedLetters {
		if l.proposalID == proposal {
			x.onRefused(l, reason)
			return
		}
	}
}

// onRefused requeues a dead letter that the journal has refused, and makes its group back off.
func (x *Writer) onRefused(l *deadLetter, reason string) {
	x.endProposal(l)
	x.respondToNacks(l, protocol.CodeDLQUnavailable, textDeadLetterUnwritable)
	x.enqueue(l)
	x.backOff(l.source.Group, reason)
}

func (x *Writer) endProposal(l *deadLetter) {
	delete(x.proposedLetters, x.keyOf(l))
	x.operationsInFlight--
	x.proposedBytes -= l.proposedSizeBytes
	l.proposedSizeBytes = 0
}

// deadLetterHeaders returns the headers for a message's dead letter. It removes the headers that an earlier
// dead-lettering or redrive has left, and adds the failure's details unless the message would then exceed its limits.
func deadLetterHeaders(m *batch.Message, text []byte, givenUp bool) batch.Headers {
	own := m.Headers.Without(batch.ErrorHeader).Without(batch.GroupHeader).Without(protocol.GivenUpHeader)
	with := own
	if len(text) > 0 {
		with = with.With(nil, batch.ErrorHeader, text)
	}
	if givenUp {
		with = with.With(nil, protocol.GivenUpHeader, []byte(protocol.GivenUpByOperator))
	}
	// Leave out the failure's details if the message could become too large. The size includes the key, because a long
	// key becomes a header. It also includes the longest possible tag, because a tag is counted twice; see
	// batch.Message.Check.
	if !with.WithinLimits() || len(m.Key)+len(m.Value)+len(with)+batch.MaxTagLen > protocol.MaxValueLen {
		return own
	}
	return with
}
