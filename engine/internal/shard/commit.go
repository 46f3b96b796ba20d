package shard

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// The way of a round from its seal to the answers, the coordinator and the store.

// answer is the OK owed to n consecutive requests of one client whose first messages got consecutive sequences.
type response struct {
	client     port.Client
	typed      *port.Append // instead of client
	part       *partition
	req        uint64
	seq        wal.Sequence
	n          uint32
	op         protocol.Op
	flags      uint8
	durability protocol.Durability
}

// roundAnswers is what is owed when one round commits.
type roundResponses struct {
	round     wal.RoundNumber
	responses []response
	repl      replicaRound // in a cluster
}

// submitRounds submits the gathering round, and in a cluster what the leader has sent, if there is any and the disk takes it.
func (s *Shard) submitRounds() {
	if s.repl != nil {
		s.repl.turn()
		return
	}
	if records, _ := s.journal.Gathered(); records > 0 && s.journal.CanSeal() {
		s.seal()
	}
}

// submitNext submits the gathering round behind one that has just reached the disk, before producers get their answers for that:
// the disk would be idle meanwhile, for a sixth of the time under load. A small round waits, since the shard writes it itself.
func (s *Shard) submitNext() {
	if _, bytes := s.journal.Gathered(); bytes > wal.DefaultInlineRoundBytes {
		s.submitRounds()
		s.disk.Flush()
	}
}

// seal submits the gathering round.
func (s *Shard) seal() {
	if s.inFlight.Len() == 0 {
		s.flushing.Store(int64(s.cfg.Now()))
	}
	s.gathering.round = s.journal.Seal()
	s.inFlight.Push(s.gathering)
	s.gathering = roundResponses{}
	if n := len(s.freeLists); n > 0 {
		s.gathering.responses = s.freeLists[n-1]
		s.freeLists = s.freeLists[:n-1]
	}
}

// appendFailed tells waiting (the round or the journal is full) from failure.
func (s *Shard) appendFailed(err error) {
	if errors.Is(err, wal.ErrRoundFull) || errors.Is(err, wal.ErrJournalFull) || errors.Is(err, wal.ErrNoMemory) {
		s.appendRefused(err)
		return
	}
	s.fail(err)
}

// appendRefused does what helps against an append's refusal.
func (s *Shard) appendRefused(err error) {
	switch {
	case errors.Is(err, wal.ErrJournalFull):
		s.store.journalFull()
	case errors.Is(err, wal.ErrNoMemory):
		s.store.freeMemory()
		s.coord.FreeMemory(s.id)
		if s.repl != nil {
			s.repl.freeMemory()
		}
	}
}

// flushed runs when a round has reached the disk, in round order. The reference to r is the shard's.
func (s *Shard) flushed(r *wal.Round, err error) {
	if s.repl != nil {
		s.repl.flushed(r, err)
		return
	}
	owed := *s.inFlight.Front()
	s.inFlight.Pop()
	since := time.Duration(0)
	if s.inFlight.Len() > 0 {
		since = s.cfg.Now()
	}
	s.flushing.Store(int64(since))
	if err != nil {
		s.fail(err)
		s.refuseOwed(&owed, s.failure.Load())
		r.Release()
		return
	}
	s.submitNext()
	s.commit(r, &owed)
}

// commit makes a round visible: on a single node every flushed round is committed. The round is queued for coordinator
// and store, then the producers get their answers, and only then the others are woken: they are other threads, and waking
// one costs more than encoding a small round. The coordinator is woken where somebody waits for messages or for a record
// of its own, the store for every nudgeBytes; the rest is told by nudge.
func (s *Shard) commit(r *wal.Round, owed *roundResponses) {
	bytes := r.Bytes()
	s.markCommitted(r)
	urgent := s.publishRound(r)
	for i := range owed.responses {
		s.emit(&owed.responses[i])
	}
	s.keep(owed)
	s.flushClients()
	s.announce(bytes, urgent)
}

// markCommitted moves the commit points of the round's partitions.
func (s *Shard) markCommitted(r *wal.Round) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && !s.gone.has(e.Stream.Topic) {
			p := s.partitionOf(e.Stream.Topic, e.Stream.Partition)
			p.committed = max(p.committed, e.Last()) // a catch-up may have brought more already
		}
	}
}

// publishRound queues a committed and flushed round, with the reference, for coordinator and store. It reports whether the
// coordinator is to be woken at once.
func (s *Shard) publishRound(r *wal.Round) (urgent bool) {
	r.Retain()
	urgent = s.coord.CommitRound(s.id, r)
	s.storeRound(r)
	return urgent
}

// storeRound queues a committed and flushed round, with the reference, for the store.
func (s *Shard) storeRound(r *wal.Round) {
	s.stats.Rounds.Add(1)
	s.stats.Records.Add(uint64(r.Records()))
	s.stats.RoundBytes.Add(uint64(r.Bytes()))
	s.stats.Evicted.Store(s.dedup.Evicted)
	s.journal.SetCommitted(r.Number)
	s.published = r.Number
	s.sweepBytes += int64(r.Bytes())
	if _, capacity := s.journal.Usage(); s.sweepBytes >= max(capacity/sweepDivisor, s.store.sweepBytes.Load()) {
		s.sweepBytes = 0
		s.store.requestSweep()
	}
	s.store.add(r)
}

// announce wakes who has to know of a round of so many bytes that was queued for coordinator and store.
func (s *Shard) announce(bytes int, urgent bool) {
	switch {
	case urgent && s.inline.active.Load():
		s.inline.urgent = true
	case urgent:
		s.coord.NudgeJournal(s.id)
	}
	s.quietBytes += bytes
	if s.quietBytes >= nudgeBytes {
		s.nudge()
	} else if s.nudgeAt == 0 {
		s.nudgeAt = s.cfg.Now() + nudgeAfter
	}
}

// nudge wakes the coordinator and the store for the rounds that were handed over quietly.
func (s *Shard) nudge() {
	s.quietBytes, s.nudgeAt = 0, 0
	s.coord.NudgeJournal(s.id)
	s.store.inbox.Nudge()
}

func (s *Shard) keep(owed *roundResponses) {
	clear(owed.responses)
	if len(s.freeLists) < 4 {
		s.freeLists = append(s.freeLists, owed.responses[:0])
	}
	owed.responses = nil
}

// answerRun gathers the OKs of consecutive requests of a client: it locks its queue for each call.
type responseRun struct {
	client     port.Client
	first, end uint64 // requests
	frames     []byte
}

// maxAnswerRun is how many bytes of OKs are gathered at most, or a little more.
const maxResponseRun = 16 << 10

// emitLocal answers those who wait for this node's disk only, in a cluster: the round has reached it.
func (s *Shard) emitLocal(e *roundResponses) {
	local := func(a response) bool { return a.durability == protocol.DurabilityLocal }
	if !slices.ContainsFunc(e.responses, local) {
		return
	}
	rest := e.responses[:0]
	for i := range e.responses {
		if a := &e.responses[i]; a.durability == protocol.DurabilityLocal {
			s.emit(a)
		} else {
			rest = append(rest, *a)
		}
	}
	clear(e.responses[len(rest):])
	e.responses = rest
}

// emit sends the OKs of a, at the latest with the next flushClients.
func (s *Shard) emit(a *response) {
	if a.typed != nil {
		finishAppend(a.typed, a.part, uint64(a.seq))
		return
	}
	r := &s.oks
	res := protocol.PubResult{
		Durability: reached(a.durability), LeaderEpoch: uint64(s.epoch), CommitSeq: uint64(a.part.committed), Flags: a.flags,
	}
	for i := uint64(0); i < uint64(a.n); i++ {
		if r.client != a.client || r.end != a.req+i || len(r.frames) >= maxResponseRun {
			s.deliverRun()
			r.client, r.first, r.end = a.client, a.req+i, a.req+i
		}
		res.Sequence = uint64(a.seq) + i
		if a.op == protocol.OpPubBatch {
			r.frames = res.AppendBatchOK(r.frames)
		} else {
			r.frames = res.AppendOK(r.frames)
		}
		r.end++
	}
}

// deliverRun passes on the OKs that were gathered.
func (s *Shard) deliverRun() {
	r := &s.oks
	if r.client == nil {
		return
	}
	r.client.CompleteRun(r.first, r.frames, len(r.frames)/int(r.end-r.first))
	s.touch(r.client)
	r.client, r.frames = nil, r.frames[:0]
}

// reached is the durability to report: a flush on a single node is a majority's flush.
func reached(asked protocol.Durability) protocol.Durability {
	if asked == protocol.DurabilityTopic {
		return protocol.DurabilityQuorum
	}
	return asked
}

// touch remembers a client that has answers to flush. Runs of one client are the common case.
func (s *Shard) touch(c port.Client) {
	if n := len(s.touched); n > 0 && s.touched[n-1] == c {
		return
	}
	s.touched = append(s.touched, c)
}

// flushClients wakes each connection that got answers, once.
func (s *Shard) flushClients() {
	s.deliverRun()
	for i, c := range s.touched {
		c.Flush()
		s.touched[i] = nil
	}
	s.touched = s.touched[:0]
}

// stop refuses everything from now on; any goroutine may call it. The first reason is kept.
func (s *Shard) stop(err error) bool {
	text := "the broker's disk failed; writes are refused until it is restarted: see its log"
	if !s.failure.CompareAndSwap(nil, port.Refused(protocol.CodeReadOnlyDegraded, text)) {
		return false
	}
	s.cfg.Failed(err)
	return true
}

// fail stops the shard for good: nothing more is acknowledged.
func (s *Shard) fail(err error) {
	if s.stop(fmt.Errorf("shard %d: %w", s.id, err)) {
		s.log.Error("the journal failed; writes are refused until a restart; check the disk", logevent.ShardFailed.Attr(), "err", err)
	}
	s.refuseUncommitted(s.failure.Load())
	if s.journal.Err() != nil {
		s.journal.Discard() // it is never written, and a shutdown would wait for it
	}
}

// refuseUncommitted answers everyone who waits for a commit with f. What they sent may be committed nevertheless.
func (s *Shard) refuseUncommitted(f *port.Refusal) {
	s.refuseOwed(&s.gathering, f)
	for i := range s.inFlight.Len() {
		s.refuseOwed(s.inFlight.At(i), f)
	}
}

func (s *Shard) refuseOwed(owed *roundResponses, f *port.Refusal) {
	for i := range owed.responses {
		a := &owed.responses[i]
		if a.typed != nil {
			refuseAppend(a.typed, f.Code, f.Text, true)
			continue
		}
		s.frame = protocol.AppendErr(s.frame[:0], f.Code, a.op, f.Text)
		for j := uint32(0); j < a.n; j++ {
			a.client.Complete(a.req+uint64(j), s.frame)
		}
		s.touch(a.client)
	}
	clear(owed.responses)
	owed.responses = owed.responses[:0]
}

func finishAppend(a *port.Append, part *partition, first uint64) {
	a.First, a.Committed, a.Last, a.Code = first, uint64(part.committed), uint64(part.last), 0
	a.Sink.Appended(a)
}

func refuseAppend(a *port.Append, code protocol.ErrorCode, text string, uncertain bool) {
	a.Code, a.Text, a.Uncertain = code, text, uncertain
	a.Sink.Appended(a)
}
