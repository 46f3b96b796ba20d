package shard

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// proposal is a record that the coordinator wants in the journal.
type proposal struct {
	stream wal.StreamID
	id     uint64
	// keyAndValue holds a message's key, of keyLen bytes, followed by its value.
	keyAndValue       []byte
	keyLen            int
	sourceIncarnation uint64 // for a dead letter, the incarnation of its source topic
	flags             uint16 // for a dead letter, the flags of its record
	minTimestampMs    uint64 // lower bound of a dead letter's timestamp
	isUnawaited       bool   // see port.DeferringLog.ProposeUnawaited
}

const (
	// maxPooledProposalBytes is the largest buffer that a pooled proposal may have, so that the pool does not retain
	// the memory of a huge message.
	maxPooledProposalBytes = 1 << 20
	// fullJournalWaitTimeout is how long ledger and metadata records wait for a trim when both the journal and the disk
	// are full. After that, the clients that wait for those records get an error.
	fullJournalWaitTimeout = time.Second
)

var proposalPool = sync.Pool{New: func() any { return new(proposal) }}

// newRecordProposal returns a proposal for a record of the ledger or the metadata log. value is copied.
func newRecordProposal(kind wal.StreamKind, id uint64, value []byte) *proposal {
	p := proposalPool.Get().(*proposal)
	p.stream, p.id, p.keyLen, p.keyAndValue = wal.StreamID{Kind: kind}, id, 0, append(p.keyAndValue[:0], value...)
	return p
}

func (p *proposal) recycle() {
	p.isUnawaited = false
	if cap(p.keyAndValue) <= maxPooledProposalBytes {
		proposalPool.Put(p)
	}
}

// proposalIntake takes proposals from other goroutines, and keeps the ledger's records in order on their way to the
// shard's inbox.
type proposalIntake struct {
	inbox   *mpsc.Queue[inboxMessage]
	failure *atomic.Pointer[port.Refusal] // see Shard.failure
	held    heldRecords
}

// holdRecord keeps a ledger record for the next round that something else starts. value is copied.
func (in *proposalIntake) holdRecord(id uint64, value []byte) error {
	if f := in.failure.Load(); f != nil {
		return refusalToError(f)
	}
	in.held.add(newRecordProposal(wal.Ledger, id, value))
	return nil
}

// releaseHeld queues the held records, without waking the shard.
func (in *proposalIntake) releaseHeld() { in.held.releaseTo(in.inbox) }

// queueRecord queues a record of the ledger or the metadata log, without waking the shard.
func (in *proposalIntake) queueRecord(p *proposal) error {
	if f := in.failure.Load(); f != nil {
		return refusalToError(f)
	}
	in.releaseHeld()
	return in.post(p)
}

// queueMessage is like queueRecord, for a message of a system topic. Key, head and value are copied.
func (in *proposalIntake) queueMessage(stream wal.StreamID, id uint64, head []byte, rec *wal.Record) error {
	if f := in.failure.Load(); f != nil {
		return refusalToError(f)
	}
	p := proposalPool.Get().(*proposal)
	key, value := rec.Key, rec.Value
	p.stream, p.id, p.keyLen = stream, id, len(key)
	p.sourceIncarnation, p.flags, p.minTimestampMs = rec.ProducerSeq, rec.Flags, rec.TimestampMs
	p.keyAndValue = slices.Grow(p.keyAndValue[:0], len(key)+len(head)+len(value))
	p.keyAndValue = append(append(append(p.keyAndValue, key...), head...), value...)
	return in.post(p)
}

func (in *proposalIntake) post(p *proposal) error {
	if !in.inbox.PushQuietly(inboxMessage{kind: msgPropose, proposal: p}) {
		return fmt.Errorf("%w: the broker is shutting down", protocol.CodeReadOnlyDegraded)
	}
	return nil
}

// proposalBacklog holds the proposals that have left a shard's inbox. They are appended ahead of publishes.
type proposalBacklog struct {
	container.Deque[*proposal]
	shard            *Shard
	journalFullSince time.Duration // when the first proposal found the journal full, or 0
}

// appendAll appends the proposals in order. It returns false if one has to wait.
func (q *proposalBacklog) appendAll() bool {
	for q.Len() > 0 {
		p := *q.Front()
		if !q.appendProposal(p) {
			return false
		}
		p.recycle()
		q.Pop()
	}
	return true
}

// appendProposal appends a proposal. It returns false if the proposal has to wait.
func (q *proposalBacklog) appendProposal(p *proposal) bool {
	s := q.shard
	if s.failure.Load() != nil || (s.repl != nil && !s.repl.leads()) {
		return true // the record is dropped; the engine reports the cause to the coordinator
	}
	if p.stream.Kind == wal.Messages {
		return q.appendMessage(p)
	}
	seq := &s.ledgerSeq
	if p.stream.Kind == wal.Metadata {
		seq = &s.metaSeq
	}
	s.scratchRecord = wal.Record{
		Sequence: *seq + 1, ProducerSeq: p.id, TimestampMs: s.nowMs, LeaderEpoch: s.epoch, Value: p.keyAndValue,
	}
	if err := s.journal.Append(p.stream, &s.scratchRecord); err != nil {
		s.handleAppendError(err)
		if !errors.Is(err, wal.ErrJournalFull) || !s.space.nearlyFull() || q.keepWaitingForTrim() {
			return false
		}
		// On a full disk the journal cannot be trimmed. Clients get an error instead of waiting, and the record stays
		// queued unless the shard is closing.
		s.coord.NoRoom(s.id, s.space.volume.noSpaceForAcksText)
		return s.closing
	}
	q.journalFullSince = 0
	*seq++
	if p.isUnawaited {
		s.gatheringRound.unawaitedRecordCount++
	}
	return true
}

// keepWaitingForTrim reports whether the journal has been full for less than fullJournalWaitTimeout. The first call
// starts the timer. Waiting is worthwhile because the store trims the journal as soon as it finds any disk space.
func (q *proposalBacklog) keepWaitingForTrim() bool {
	now := q.shard.cfg.Now()
	if q.journalFullSince == 0 {
		q.journalFullSince = now
	}
	return now-q.journalFullSince < fullJournalWaitTimeout
}

// appendMessage appends a proposed message. It returns false if the message has to wait for the next round. If
// journal space or memory is short, the message is refused instead of waiting, because it would block the ledger and
// metadata records behind it.
func (q *proposalBacklog) appendMessage(p *proposal) bool {
	s := q.shard
	if s.partitions.deletedTopics.has(p.stream.Topic) {
		s.coord.Refused(p.id, port.TopicDeletedText)
		return true
	}
	part := s.partitions.ensure(p.stream.Topic, p.stream.Partition)
	if part.quarantineErrorText != "" {
		s.coord.Refused(p.id, part.quarantineErrorText)
		return true
	}
	if f := s.space.refusal(); f != nil {
		s.coord.Refused(p.id, f.Text)
		return true
	}
	ms := max(s.nowMs, part.lastTimestampMs, p.minTimestampMs)
	s.scratchRecord = wal.Record{
		Sequence: part.lastAppendedSeq + 1, Flags: p.flags, ProducerSeq: p.sourceIncarnation, TimestampMs: ms,
		LeaderEpoch: s.epoch, Key: p.keyAndValue[:p.keyLen], Value: p.keyAndValue[p.keyLen:],
	}
	if p.keyLen > 0 {
		s.scratchRecord.Flags = wal.FlagKey
	}
	err := s.journal.Append(part.stream, &s.scratchRecord)
	switch {
	case err == nil:
		part.lastAppendedSeq++
		part.lastTimestampMs = ms
		return true
	case errors.Is(err, wal.ErrRoundFull):
		return false
	case errors.Is(err, wal.ErrJournalFull), errors.Is(err, wal.ErrNoMemory), errors.Is(err, wal.ErrRecordTooLarge):
		s.requestSpaceOrMemory(err)
		s.coord.Refused(p.id, err.Error())
		return true
	default:
		s.fail(err)
		return true
	}
}
