package shard

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// proposal is a record that the coordinator wants in the journal.
type proposal struct {
	stream wal.StreamID
	id     uint64
	// value holds a message's key, of keyLen bytes, followed by its value.
	value  []byte
	keyLen int
	source uint64 // of a dead letter: the incarnation of its source topic
	flags  uint16 // of a dead letter's record
	minMs  uint64 // lower bound of a dead letter's timestamp
	// deferrable: a ledger record that may wait for the next publish, see roundHold.
	deferrable bool
}

const (
	// A sweep is requested after each 1/sweepDivisor of the journal, or later if sweeps have many files to flush.
	sweepDivisor = 4
	// maxPooledProposal keeps a proposal that once held a huge message out of the pool.
	maxPooledProposal = 1 << 20
	// nudgeAfter and nudgeBytes bound how long and how much is handed over without a wake-up.
	nudgeAfter = 50 * time.Millisecond
	nudgeBytes = 1 << 20
	// freeSpaceWait is how long ledger and metadata records wait for a full journal on a full disk to be trimmed.
	freeSpaceWait = time.Second
)

var proposals = sync.Pool{New: func() any { return new(proposal) }}

// submit queues a record of the ledger or the metadata log, without waking the shard. value is copied.
func (s *Shard) submit(stream wal.StreamID, id uint64, value []byte, deferrable bool) error {
	if f := s.failure.Load(); f != nil {
		return errorOf(f)
	}
	p := proposals.Get().(*proposal)
	p.stream, p.id, p.keyLen, p.value = stream, id, 0, append(p.value[:0], value...)
	p.deferrable = deferrable
	return s.queue(p)
}

// submitMessage is submit for a message of a system topic. Key, head and value are copied.
func (s *Shard) submitMessage(stream wal.StreamID, id uint64, head []byte, rec *wal.Record) error {
	if f := s.failure.Load(); f != nil {
		return errorOf(f)
	}
	p := proposals.Get().(*proposal)
	key, value := rec.Key, rec.Value
	p.stream, p.id, p.keyLen, p.deferrable = stream, id, len(key), false
	p.source, p.flags, p.minMs = rec.ProducerSeq, rec.Flags, rec.TimestampMs
	p.value = slices.Grow(p.value[:0], len(key)+len(head)+len(value))
	p.value = append(append(append(p.value, key...), head...), value...)
	return s.queue(p)
}

func (s *Shard) queue(p *proposal) error {
	if !s.inbox.PushQuietly(message{kind: msgPropose, proposal: p}) {
		return fmt.Errorf("%w: the broker is shutting down", protocol.CodeReadOnlyDegraded)
	}
	return nil
}

func (p *proposal) recycle() {
	if cap(p.value) <= maxPooledProposal {
		proposals.Put(p)
	}
}

// encode appends from the backlogs to the gathering round until they are empty or it is full.
func (s *Shard) encode() {
	s.nowMs = s.cfg.WallMs()
	if records, _ := s.journal.Gathered(); s.missedRound && records == 0 {
		s.missedRound = false
		s.encodeBacklog(1) // otherwise rounds that begin with proposals could starve a large message
	}
	for s.proposals.Len() > 0 {
		p := *s.proposals.Front()
		if !s.propose(p) {
			if full := s.spaceRefusal(); full != nil {
				s.encodePublishes(full, math.MaxInt) // the proposal may wait until space is freed
			}
			return
		}
		p.recycle()
		s.proposals.Pop()
	}
	s.encodeBacklog(math.MaxInt)
}

// encodeBacklog appends or refuses up to most publishes, unless they have to wait.
func (s *Shard) encodeBacklog(most int) {
	if s.publishes.Len() == 0 {
		return
	}
	if f := s.refusal(); f != nil {
		s.refuseAll(f)
		return
	}
	full := s.spaceRefusal()
	if full == nil && (s.store.pending.Load() > s.cfg.MaxPending || s.repl != nil && s.repl.throttled()) {
		return // writeback or a follower lags: publishes wait, and are refused once the queue is full
	}
	_, before := s.journal.Gathered()
	s.encodePublishes(full, most)
	_, after := s.journal.Gathered()
	if after > before {
		s.hold.published(s.cfg.Now())
	}
	if s.repl != nil && s.repl.limit > 0 {
		s.repl.allowed.Take(after - before)
	}
}

// encodePublishes appends up to most publishes while they fit the round. If full is set, it refuses new messages.
func (s *Shard) encodePublishes(full *port.Refusal, most int) {
	for s.publishes.Len() > 0 {
		b := *s.publishes.Front()
		for ; s.next < len(b.requests); s.next++ {
			if most--; most < 0 {
				return
			}
			if !s.publish(b, &b.requests[s.next], full) {
				return
			}
		}
		s.finishBatch(b)
	}
}

// finishBatch removes the first batch, b, once all its requests are handled.
func (s *Shard) finishBatch(b *pubBatch) {
	if s.repl != nil {
		s.repl.progress.gathering.Store(true) // before queued drops, see Settled; report corrects it
	}
	s.queued.Add(-b.bytes)
	b.recycle()
	s.publishes.Pop()
	s.next = 0
}

// propose appends a proposal. It returns false if the proposal has to wait.
func (s *Shard) propose(p *proposal) bool {
	if s.failure.Load() != nil || s.repl != nil && !s.repl.leading {
		return true // it never commits; the engine tells the coordinator of the failure
	}
	if p.stream.Kind == wal.Messages {
		return s.proposeMessage(p)
	}
	seq := &s.ledgerSeq
	if p.stream.Kind == wal.Metadata {
		seq = &s.metaSeq
	}
	s.record = wal.Record{
		Sequence: *seq + 1, ProducerSeq: p.id, TimestampMs: s.nowMs, LeaderEpoch: s.epoch, Value: p.value,
	}
	if err := s.journal.Append(p.stream, &s.record); err != nil {
		s.appendFailed(err)
		if !errors.Is(err, wal.ErrJournalFull) || !s.spaceLow() || s.mayFreeSpace() {
			return false
		}
		// On a full disk the journal is not trimmed. Clients cannot wait for that, and a shutdown drops the record.
		s.coord.NoRoom(s.id, noRoomToAck)
		return s.closing
	}
	s.fullSince = 0
	*seq++
	if p.deferrable {
		s.hold.deferrable++
	}
	return true
}

// mayFreeSpace reports whether the store may still trim the full journal, as it does if it finds any disk space.
func (s *Shard) mayFreeSpace() bool {
	now := s.cfg.Now()
	if s.fullSince == 0 {
		s.fullSince = now
	}
	return now-s.fullSince < freeSpaceWait
}

// proposeMessage appends a proposed message. It returns false if the message has to wait for the next round. One that
// would wait longer is refused, because ledger and metadata records are queued behind it.
func (s *Shard) proposeMessage(p *proposal) bool {
	if s.gone.has(p.stream.Topic) {
		s.coord.Refused(p.id, port.DeletedText)
		return true
	}
	part := s.partitionOf(p.stream.Topic, p.stream.Partition)
	if part.refusal != "" {
		s.coord.Refused(p.id, part.refusal)
		return true
	}
	if f := s.spaceRefusal(); f != nil {
		s.coord.Refused(p.id, f.Text)
		return true
	}
	ms := max(s.nowMs, part.lastMs, p.minMs)
	s.record = wal.Record{
		Sequence: part.last + 1, Flags: p.flags, ProducerSeq: p.source, TimestampMs: ms, LeaderEpoch: s.epoch,
		Key: p.value[:p.keyLen], Value: p.value[p.keyLen:],
	}
	if p.keyLen > 0 {
		s.record.Flags = wal.FlagKey
	}
	err := s.journal.Append(part.stream, &s.record)
	switch {
	case err == nil:
		part.last++
		part.lastMs = ms
		return true
	case errors.Is(err, wal.ErrRoundFull):
		return false
	case errors.Is(err, wal.ErrJournalFull), errors.Is(err, wal.ErrNoMemory), errors.Is(err, wal.ErrRecordTooLarge):
		s.appendRefused(err)
		s.coord.Refused(p.id, err.Error())
		return true
	default:
		s.fail(err)
		return true
	}
}

// publish handles one PUB or PUB_BATCH. It returns false if the request has to wait for the next round. If full is set,
// only duplicates succeed.
func (s *Shard) publish(b *pubBatch, r *pubRequest, full *port.Refusal) bool {
	if s.gone.has(r.topic) || r.incarnation != s.recycler.of(r.topic) {
		s.refuse(r, protocol.CodeUnknownTopic, port.DeletedText)
		b.release(r)
		return true
	}
	part := s.partitionOf(r.topic, r.partition)
	if part.refusal != "" {
		if s.repl != nil && !s.repl.keepsLeading.Load() {
			s.refuse(r, protocol.CodeReadOnlyDegraded, damagedLeaderText)
		} else {
			s.refuse(r, protocol.CodeInternal, part.refusal)
		}
		b.release(r)
		return true
	}
	if r.typed != nil && r.count == 0 {
		finishAppend(r.typed, part, 0)
		return true
	}
	if (part.gates != nil || r.typed != nil) && !s.passGate(part, r) {
		b.release(r)
		return true
	}
	var key producer.Key
	var w *producer.Window
	if r.producerID != 0 {
		key = producer.Key{Stream: part.stream, Producer: r.producerID}
		var v producer.Verdict
		var seq wal.Sequence
		switch {
		case r.typed != nil:
			at := producer.Position{Epoch: r.typed.Producer.Epoch, Sequence: r.typed.Producer.Sequence}
			w, v, seq, r.producerSeq = s.dedup.CheckEpoch(part.window, key, at, uint64(r.count))
			if w == nil && r.typed.FromZero && at.Sequence != 0 {
				v = producer.Gap
			}
			if r.typed.Resent = v == producer.Duplicate; r.typed.Resent {
				r.typed.Doubt, r.typed.TimeMs = w.Doubt(r.producerSeq), part.lastMs
			}
		case r.op == protocol.OpPubBatch:
			w, v, seq = s.dedup.CheckBatch(part.window, key, r.producerSeq, uint64(r.count))
		default:
			w, v, seq = s.dedup.Check(part.window, key, r.producerSeq)
		}
		if v == producer.Duplicate && r.count > 1 && mutant.Is("batch-not-deduplicated") {
			v, w, key.Producer = producer.Accept, nil, ^uint64(part.last)
		}
		if v != producer.Accept && (v != producer.Gap || full == nil) {
			s.respondOutOfOrder(part, r, v, seq)
			b.release(r)
			return true
		}
	}
	if full != nil {
		s.refuse(r, full.Code, full.Text)
		b.release(r)
		return true
	}
	keyBytes, value := b.payload(r)
	ms, delayMs := part.due.place(s.nowMs, part.lastMs, r.delayMs, r.dueMs)
	s.record = wal.Record{
		Sequence: part.last + 1, ProducerID: r.producerID, ProducerSeq: r.producerSeq,
		TimestampMs: ms, LeaderEpoch: s.epoch, DelayMs: delayMs, Key: keyBytes, Value: value,
	}
	if len(keyBytes) > 0 {
		s.record.Flags = wal.FlagKey
	}
	if r.op == protocol.OpPubBatch {
		s.record.Flags = wal.FlagBatch
	}
	if r.typed != nil {
		s.record.Flags |= r.typed.Flags
		r.typed.TimeMs = ms
	}
	if r.redriven {
		s.record.Flags |= wal.FlagRedriven
	}
	if err := s.journal.Append(part.stream, &s.record); err != nil {
		if errors.Is(err, wal.ErrRecordTooLarge) {
			s.refuse(r, protocol.CodeInternal, err.Error())
			b.release(r)
			return true
		}
		s.missedRound = errors.Is(err, wal.ErrRoundFull)
		s.appendFailed(err)
		return false
	}
	first := part.last + 1
	part.last += wal.Sequence(r.count)
	part.lastMs = ms
	switch {
	case r.producerID == 0:
	case r.op == protocol.OpPubBatch:
		part.window = s.dedup.RecordBatch(w, key, r.producerSeq, uint64(r.count), first)
	default:
		part.window = s.dedup.Record(w, key, r.producerSeq, first)
	}
	b.release(r)
	a := response{
		client: r.client, typed: r.typed, part: part, req: r.req, op: r.op, seq: first, n: 1, durability: r.durability,
	}
	s.timer.appended(&s.gathering.times, b.read, r.durability)
	if r.durability == protocol.DurabilityMemory {
		s.emit(&a)
	} else {
		s.owe(a)
	}
	return true
}

// owe records a response for when the gathering round commits, merged with the previous one if they are consecutive.
func (s *Shard) owe(a response) {
	if n := len(s.gathering.responses); n > 0 && a.typed == nil {
		l := &s.gathering.responses[n-1]
		if l.client == a.client && l.op == a.op && l.part == a.part && l.durability == a.durability &&
			l.flags == a.flags && l.req+uint64(l.n) == a.req && l.seq+wal.Sequence(l.n) == a.seq {
			l.n += a.n
			return
		}
	}
	s.gathering.responses = append(s.gathering.responses, a)
}

// respondOutOfOrder responds to a publish that is not its producer's next one.
func (s *Shard) respondOutOfOrder(part *partition, r *pubRequest, v producer.Verdict, seq wal.Sequence) {
	switch v {
	case producer.Accept:
	case producer.Duplicate:
		s.stats.Duplicates.Add(1)
		a := response{
			client: r.client, typed: r.typed, part: part, req: r.req, op: r.op, seq: seq, n: 1,
			flags: protocol.ResultFlagDeduplicated, durability: r.durability,
		}
		if seq+wal.Sequence(r.count)-1 <= part.committed || r.durability == protocol.DurabilityMemory ||
			mutant.Is("duplicate-answered-early") {
			s.emit(&a)
			return
		}
		// The original is not committed yet, so this response must not precede those of its round.
		s.log.Debug("publish resent while the original is in flight", logevent.DuplicateInFlight.Attr())
		if records, _ := s.journal.Gathered(); records == 0 && s.inFlight.Len() > 0 {
			last := s.inFlight.Back()
			if s.repl != nil && last.repl.flushed && r.durability == protocol.DurabilityLocal {
				s.emit(&a) // the original is flushed here and waits only for the followers
				return
			}
			last.responses = append(last.responses, a)
			return
		}
		s.owe(a)
	case producer.Overlap:
		s.refuse(r, protocol.CodeBatchOverlap, protocol.CodeBatchOverlap.Text())
	case producer.Fenced:
		s.refuse(r, protocol.CodeProducerEpochStale, "the producer has written with a newer epoch")
	case producer.Gap:
		s.refuse(r, protocol.CodeSeqGap,
			"producer_seq is ahead of what was stored: send the missing ones first (an unknown producer starts at 1)")
	case producer.Expired:
		s.refuse(r, protocol.CodeSeqExpired, "producer_seq is a duplicate older than the deduplication window: "+
			"a producer that restarts its sequence needs a new producer_id")
	}
}

func (s *Shard) refuse(r *pubRequest, code protocol.ErrorCode, text string) {
	s.stats.Refused.Add(1)
	if r.typed != nil {
		refuseAppend(r.typed, code, text, false)
		return
	}
	s.frame = protocol.AppendErr(s.frame[:0], code, r.op, text)
	r.client.Complete(r.req, s.frame)
	s.touch(r.client)
}

// refuseBatch refuses every request of b. Whoever holds b may call it, on any goroutine.
func (s *Shard) refuseBatch(b *pubBatch, code protocol.ErrorCode, text string) {
	var frame []byte
	for i := range b.requests {
		r := &b.requests[i]
		if r.typed != nil {
			refuseAppend(r.typed, code, text, false)
			continue
		}
		frame = protocol.AppendErr(frame[:0], code, r.op, text)
		r.client.Complete(r.req, frame)
		r.client.Flush()
		b.release(r)
	}
	s.queued.Add(-b.bytes)
	b.recycle()
}

// refusal returns why all publishes are refused now, or nil.
func (s *Shard) refusal() *port.Refusal {
	f := s.failure.Load()
	if f == nil && s.repl != nil {
		f = s.repl.refusal()
	}
	if f == nil && s.coord.Fenced() {
		return fencedRefusal
	}
	return f
}

// refuseAll refuses the backlog of publishes.
func (s *Shard) refuseAll(f *port.Refusal) {
	for s.publishes.Len() > 0 {
		b := *s.publishes.Front()
		for ; s.next < len(b.requests); s.next++ {
			s.refuse(&b.requests[s.next], f.Code, f.Text)
			b.release(&b.requests[s.next])
		}
		s.finishBatch(b)
	}
}
