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

// response is the OK owed to n consecutive requests of one client whose first messages got consecutive sequences.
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

// roundResponses is what is owed when one round commits.
type roundResponses struct {
	round     wal.RoundNumber
	responses []response
	times     roundTimes
	repl      replicaRound // in a cluster
}

// submitRounds submits the gathering round, or a follower's received rounds, as far as the disk accepts them.
func (s *Shard) submitRounds() {
	if s.repl != nil {
		s.repl.turn()
		return
	}
	if records, _ := s.journal.Gathered(); records > 0 && s.journal.CanSeal() && !s.holdRound(records) {
		s.seal()
	}
}

// holdRound decides whether the gathering round, which has records and could be sealed, waits for the next publish.
func (s *Shard) holdRound(records int) bool {
	h := &s.hold
	began := !h.active
	h.active = h.deferrable == records && len(s.gathering.responses) == 0 && !s.mustPoll() && h.expects(s.cfg.Now())
	if h.active && began && s.stats.Held.Add(1) == 1 {
		s.log.Debug("ACKs have begun to share the flushes of publishes", logevent.RoundHeld.Attr())
	}
	return h.active
}

// submitNext submits the gathering round as soon as the previous one is flushed, before that one's responses go out.
// Otherwise the disk would idle for a sixth of the time under load. A small round waits, because the shard writes it
// synchronously.
func (s *Shard) submitNext() {
	if _, bytes := s.journal.Gathered(); bytes > wal.DefaultInlineRoundBytes {
		s.submitRounds()
		s.disk.Flush()
	}
}

func (s *Shard) seal() {
	if s.inFlight.Len() == 0 {
		s.flushing.Store(int64(s.cfg.Now()))
	}
	s.hold.sealed()
	s.gathering.times = s.timer.sealed(s.gathering.times)
	s.gathering.round = s.journal.Seal()
	s.inFlight.Push(s.gathering)
	s.gathering = roundResponses{}
	if n := len(s.freeLists); n > 0 {
		s.gathering.responses = s.freeLists[n-1]
		s.freeLists = s.freeLists[:n-1]
	}
}

// appendFailed fails the shard, unless the append only has to wait for space or memory.
func (s *Shard) appendFailed(err error) {
	if errors.Is(err, wal.ErrRoundFull) || errors.Is(err, wal.ErrJournalFull) || errors.Is(err, wal.ErrNoMemory) {
		s.appendRefused(err)
		return
	}
	s.fail(err)
}

// appendRefused asks for the journal space or the memory that an append lacked.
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

// timeWrite measures the write of a flushed round. Rounds that went to the disk together count once.
func (s *Shard) timeWrite(r *wal.Round) {
	began, bytes := r.Submitted()
	if began == s.timed {
		return
	}
	s.timed = began
	now, several := s.cfg.Now(), bytes > r.Bytes()
	s.cfg.slow.add(began, now)
	if !s.inline.active.Load() { // inlineTurn measures itself
		s.cfg.contention.add(s.id, began, now, false)
		s.inline.backlog.addOwn(several)
	}
	if s.repl != nil && s.repl.receiver == nil {
		s.repl.measureOwn(now-began, several && bytes > wal.DefaultMaxRoundBytes)
	}
}

// flushed is called in round order when a round has reached the disk. It takes over the reference to r.
func (s *Shard) flushed(r *wal.Round, err error) {
	s.timeWrite(r)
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
	s.timer.flushed(&owed.times)
	s.timer.committed(&owed.times)
	s.submitNext()
	s.commit(r, &owed)
}

// commit makes a flushed round visible on a standalone broker. It queues the round for the coordinator and the store,
// responds to the producers, and only then wakes the other threads, because a wake-up costs more than encoding a small
// round.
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

func (s *Shard) markCommitted(r *wal.Round) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && !s.gone.has(e.Stream.Topic) {
			p := s.partitionOf(e.Stream.Topic, e.Stream.Partition)
			p.committed = max(p.committed, e.Last()) // a catch-up may have brought more already
		}
	}
}

// publishRound hands a committed and flushed round, with its reference, to the coordinator and the store. It reports
// whether the coordinator must be woken at once, because someone waits for the round.
func (s *Shard) publishRound(r *wal.Round) (urgent bool) {
	r.Retain()
	urgent = s.coord.CommitRound(s.id, r)
	s.storeRound(r)
	return urgent
}

// storeRound hands a committed and flushed round, with its reference, to the store.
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

// announce wakes the coordinator for urgent rounds. Other wake-ups wait for nudgeBytes or nudgeAfter.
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

// responseRun gathers the OKs for a client's consecutive requests, because each call locks the client's queue.
type responseRun struct {
	client     port.Client
	first, end uint64 // requests
	frames     []byte
}

// maxResponseRun is the size in bytes at which a run is delivered.
const maxResponseRun = 16 << 10

// emitLocal responds to the publishes of a flushed round that asked only for local durability.
func (s *Shard) emitLocal(e *roundResponses) {
	local := func(a response) bool { return a.durability == protocol.DurabilityLocal }
	if !slices.ContainsFunc(e.responses, local) {
		return
	}
	s.timer.releasedLocal(&e.times)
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
		if !s.held.hold(s, a) {
			finishAppend(a.typed, a.part, uint64(a.seq))
		}
		return
	}
	r := &s.oks
	res := protocol.PubResult{
		Durability: reached(a.durability), LeaderEpoch: uint64(s.epoch), CommitSeq: uint64(a.part.committed),
		Flags: a.flags,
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

func (s *Shard) deliverRun() {
	r := &s.oks
	if r.client == nil {
		return
	}
	r.client.CompleteRun(r.first, r.frames, len(r.frames)/int(r.end-r.first))
	s.touch(r.client)
	r.client, r.frames = nil, r.frames[:0]
}

// reached returns the durability to report. A flush on a standalone broker counts as a quorum's.
func reached(asked protocol.Durability) protocol.Durability {
	if asked == protocol.DurabilityTopic {
		return protocol.DurabilityQuorum
	}
	return asked
}

// touch remembers a client that has responses to flush. Runs of one client are the common case.
func (s *Shard) touch(c port.Client) {
	if n := len(s.touched); n > 0 && s.touched[n-1] == c {
		return
	}
	s.touched = append(s.touched, c)
}

// flushClients flushes each connection that got responses.
func (s *Shard) flushClients() {
	s.held.release(s)
	s.deliverRun()
	port.FlushAll(s.touched)
	clear(s.touched)
	s.touched = s.touched[:0]
	s.timer.responded()
}

// stop refuses all further writes and reports whether err is the first failure. Any goroutine may call it.
func (s *Shard) stop(err error) bool {
	text := "the broker's disk failed; writes are refused until it is restarted: see its log"
	if !s.failure.CompareAndSwap(nil, port.Refused(protocol.CodeReadOnlyDegraded, text)) {
		return false
	}
	s.cfg.Failed(err)
	return true
}

// fail stops the shard permanently.
func (s *Shard) fail(err error) {
	if s.stop(fmt.Errorf("shard %d: %w", s.id, err)) {
		s.log.Error("the journal failed; writes are refused until a restart; check the disk",
			logevent.ShardFailed.Attr(), "err", err)
	}
	s.refuseUncommitted(s.failure.Load())
	s.hold.release()
	if s.journal.Err() != nil {
		s.journal.Discard() // it is never written, and a shutdown would wait for it
	}
}

// refuseUncommitted refuses every publish that waits for a commit. Its message may still be committed.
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
	owed.times.refused()
}

func finishAppend(a *port.Append, part *partition, first uint64) {
	a.First, a.Committed, a.Last, a.Code = first, uint64(part.committed), uint64(part.last), 0
	a.Sink.Appended(a)
}

func refuseAppend(a *port.Append, code protocol.ErrorCode, text string, uncertain bool) {
	a.Code, a.Text, a.Uncertain = code, text, uncertain
	a.Sink.Appended(a)
}
