package shard

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// pendingResponse stands for the OKs of requestCount consecutive requests of one client, starting at firstRequestID.
// The requests' first messages have consecutive sequences, starting at firstSeq.
type pendingResponse struct {
	client         port.Client
	appendReq      *port.Append // set by Shard.AddAppend; replaces client
	partition      *partition
	firstRequestID uint64
	firstSeq       wal.Sequence
	requestCount   uint32
	op             protocol.Op
	flags          uint8
	durability     protocol.Durability
}

// pendingRound holds the responses to send when a round commits. The round is either gathering (being filled) or in
// flight (submitted to the disk, but not yet passed to the store).
type pendingRound struct {
	number    wal.RoundNumber
	responses []pendingResponse
	timing    roundTimes
	repl      replicaRound // used only in a cluster
}

// submitRounds starts the write of the round being filled, if the disk can take it. On a follower it starts the writes
// of the rounds that were received from the leader.
func (s *Shard) submitRounds() {
	if s.repl != nil {
		s.repl.sealOrAppendRounds()
		return
	}
	if records, _ := s.journal.Gathered(); records > 0 && s.journal.CanSeal() {
		s.sealGatheringRound()
	}
}

// submitNextRoundIfLarge starts the write of the round being filled, if that round is large. It is called when the
// previous round is flushed, before that round's responses are sent. Otherwise the disk would be idle for a sixth of
// the time under load. A small round is not submitted here, because its synchronous write would delay those responses.
func (s *Shard) submitNextRoundIfLarge() {
	if _, bytes := s.journal.Gathered(); bytes > wal.DefaultInlineRoundBytes {
		s.submitRounds()
		s.disk.Flush()
	}
}

func (s *Shard) sealGatheringRound() {
	s.gatheringRound.timing = s.publishTimer.onSealed(s.gatheringRound.timing)
	s.countFlushReason()
	s.gatheringRound.number = s.journal.Seal()
	s.inFlightRounds.Push(s.gatheringRound)
	s.gatheringRound = pendingRound{}
	if n := len(s.freeResponseLists); n > 0 {
		s.gatheringRound.responses = s.freeResponseLists[n-1]
		s.freeResponseLists = s.freeResponseLists[:n-1]
	}
}

// handleAppendError handles an error from appending to the journal. If the round is full, or journal space or memory is
// short, the append can be retried later. Any other error stops the shard.
func (s *Shard) handleAppendError(err error) {
	if errors.Is(err, wal.ErrRoundFull) || errors.Is(err, wal.ErrJournalFull) || errors.Is(err, wal.ErrNoMemory) {
		s.requestSpaceOrMemory(err)
		return
	}
	s.fail(err)
}

// requestSpaceOrMemory asks for journal space or memory to be freed, if err says that an append lacked it.
func (s *Shard) requestSpaceOrMemory(err error) {
	switch {
	case errors.Is(err, wal.ErrJournalFull):
		s.storeLoop.requestUrgentSweep()
	case errors.Is(err, wal.ErrNoMemory):
		s.storeLoop.requestWriteback()
		s.coord.FreeMemory(s.id)
		if s.repl != nil {
			s.repl.history.shrink(wal.RoundNumber(s.storeLoop.lastWrittenBackRound.Load()))
		}
	}
}

// recordWriteTime reports the duration of a flushed round's write to the flush policy and the latency estimator.
// Rounds that shared one write count as one sample.
func (s *Shard) recordWriteTime(r *wal.Round) {
	began, bytes := r.Submitted()
	if began == s.lastTimedWriteAt {
		return
	}
	s.lastTimedWriteAt = began
	now, several := s.cfg.Now(), bytes > r.Bytes()
	s.flushPolicy.recordWrite(began, now, s.inlineState.turnRunning.Load(), several)
	if s.repl != nil && s.repl.catchup() == nil {
		s.repl.sampleLocalWrite(now-began, several && bytes > wal.DefaultMaxRoundBytes)
	}
}

// onRoundFlushed is called in round order when a round has reached the disk. It takes over the caller's reference to r.
func (s *Shard) onRoundFlushed(r *wal.Round, err error) {
	s.recordWriteTime(r)
	if s.repl != nil {
		s.repl.onRoundFlushed(r, err)
		return
	}
	pending := *s.inFlightRounds.Front()
	if pending.number != r.Number {
		invariant.Fail("shard.responses_match_round", "shard", s.id, "round", r.Number, "expected", pending.number)
	}
	s.inFlightRounds.Pop()
	if err != nil {
		s.fail(err)
		s.refuseResponses(&pending, s.failure.Load())
		r.Release()
		return
	}
	s.publishTimer.onFlushed(&pending.timing)
	s.publishTimer.onCommitted(&pending.timing)
	s.submitNextRoundIfLarge()
	s.commitStandaloneRound(r, &pending)
}

// commitStandaloneRound makes a flushed round visible on a standalone broker. It queues the round for the coordinator
// and the store, responds to the producers, and only then wakes the other threads, because a wake-up costs more than
// encoding a small round.
func (s *Shard) commitStandaloneRound(r *wal.Round, pending *pendingRound) {
	bytes := r.Bytes()
	s.markCommitted(r)
	urgent := s.handOverRound(r)
	s.sendToStore(r)
	s.respondCommitted(pending)
	s.flushClients()
	s.scheduleWakeups(bytes, urgent)
}

// respondCommitted sends the OKs of a committed round. The caller must have called markCommitted for the round.
func (s *Shard) respondCommitted(pending *pendingRound) {
	for i := range pending.responses {
		s.assertCommitted(&pending.responses[i])
		s.respondOK(&pending.responses[i])
	}
	s.recycleResponses(pending)
}

func (s *Shard) markCommitted(r *wal.Round) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && !s.deletedTopics.has(e.Stream.Topic) {
			p := s.ensurePartition(e.Stream.Topic, e.Stream.Partition)
			s.partitionMemory.charge(p)
			if s.repl == nil {
				p.assertContiguous(e)
			}
			p.lastCommittedSeq = max(p.lastCommittedSeq, e.Last()) // a catch-up may already have stored later records
		}
	}
}

// handOverRound passes a committed round to the coordinator, which makes it visible. r is borrowed. The result reports
// whether the coordinator must be woken at once, because someone waits for the round.
func (s *Shard) handOverRound(r *wal.Round) (urgent bool) {
	if r.Number > s.journal.Flushed() {
		if !s.writesBehind {
			invariant.Fail("shard.handover_after_flush", "shard", s.id, "round", r.Number,
				"flushed", s.journal.Flushed())
		}
		s.journalLag.markVisible(r.Number)
	}
	s.stats.countCommitted(r)
	r.Retain()
	urgent = s.coord.CommitRound(s.id, r)
	s.commitWaiters.releaseUpTo(r.Number)
	return urgent
}

// sendToStore passes a committed and flushed round to the store, which takes over the caller's reference to it.
func (s *Shard) sendToStore(r *wal.Round) {
	if r.Number > s.journal.Flushed() && !mutant.Is("store-before-flush") {
		invariant.Fail("shard.store_after_flush", "shard", s.id, "round", r.Number, "flushed", s.journal.Flushed())
	}
	s.stats.EvictedWindowCount.Store(s.dedup.EvictedWindowCount)
	s.journal.SetCommitted(r.Number)
	s.lastStoredRound = r.Number
	s.bytesSinceSweep += int64(r.Bytes())
	if _, capacity := s.journal.Usage(); s.bytesSinceSweep >=
		max(capacity/sweepsPerJournalCycle, s.storeLoop.minSweepBytes.Load()) {
		s.bytesSinceSweep = 0
		s.storeLoop.scheduleSweep()
	}
	s.storeLoop.journalSpace.Store(s.journal.SpaceForMessages())
	s.storeLoop.addRound(r)
	s.journalLag.markStored(s.lastStoredRound)
}

// scheduleWakeups wakes the coordinator and the store, now or later, for committed rounds that were just queued for
// them. bytes is the size of those rounds. If urgent is set, the coordinator is woken at once. Other wake-ups are
// batched until wakeAfterHandedOverBytes have been handed over or maxWakeDelay has passed.
func (s *Shard) scheduleWakeups(bytes int, urgent bool) {
	switch {
	case urgent && s.inlineState.turnRunning.Load():
		s.inlineState.mustWakeCoordinator = true
	case urgent:
		s.coord.NudgeJournal(s.id)
	}
	s.bytesSinceWake += bytes
	if s.bytesSinceWake >= wakeAfterHandedOverBytes {
		s.wakeCoordAndStore()
	} else if s.wakeCoordAndStoreAt == 0 {
		s.wakeCoordAndStoreAt = s.cfg.Now() + maxWakeDelay
	}
}

// wakeCoordAndStore wakes the coordinator and the store for the rounds that were queued without a wake-up.
func (s *Shard) wakeCoordAndStore() {
	s.bytesSinceWake, s.wakeCoordAndStoreAt = 0, 0
	s.coord.NudgeJournal(s.id)
	s.storeLoop.inbox.Nudge()
}

// recycleResponses empties a round's list of responses and keeps its memory for a later round.
func (s *Shard) recycleResponses(pending *pendingRound) {
	clear(pending.responses)
	if len(s.freeResponseLists) < 4 {
		s.freeResponseLists = append(s.freeResponseLists, pending.responses[:0])
	}
	pending.responses = nil
}

// okResponseBatch gathers the OKs for a client's consecutive requests, so that passing them to the client takes its
// lock only once.
type okResponseBatch struct {
	client                       port.Client
	firstRequestID, endRequestID uint64 // frames responds to these requests; the end is exclusive
	frames                       []byte
}

// maxOKResponseBatchBytes is the size in bytes at which an okResponseBatch is passed to its client.
const maxOKResponseBatchBytes = 16 << 10

// respondLocalDurability responds to the publishes of a flushed round that asked only for local durability.
func (s *Shard) respondLocalDurability(e *pendingRound) {
	local := func(a pendingResponse) bool { return a.durability == protocol.DurabilityLocal }
	if !slices.ContainsFunc(e.responses, local) {
		return
	}
	if e.number > s.journal.Flushed() {
		invariant.Fail("shard.local_ok_after_flush", "shard", s.id, "round", e.number, "flushed", s.journal.Flushed())
	}
	s.publishTimer.onLocallyDurable(&e.timing)
	rest := e.responses[:0]
	for i := range e.responses {
		if a := &e.responses[i]; a.durability == protocol.DurabilityLocal {
			s.respondOK(a)
		} else {
			rest = append(rest, *a)
		}
	}
	clear(e.responses[len(rest):])
	e.responses = rest
}

// respondOK queues an OK for each request that a pendingResponse covers. They reach the client no later than the next
// flushClients.
func (s *Shard) respondOK(a *pendingResponse) {
	if a.appendReq != nil {
		finishAppend(a.appendReq, a.partition, uint64(a.firstSeq))
		return
	}
	r := &s.pendingOKBatch
	res := protocol.PubResult{
		Durability: reportedDurability(a.durability), LeaderEpoch: uint64(s.epoch),
		CommitSeq: uint64(a.partition.lastCommittedSeq), Flags: a.flags,
	}
	for i := uint64(0); i < uint64(a.requestCount); i++ {
		if r.client != a.client || r.endRequestID != a.firstRequestID+i || len(r.frames) >= maxOKResponseBatchBytes {
			s.deliverOKResponses()
			r.client, r.firstRequestID, r.endRequestID = a.client, a.firstRequestID+i, a.firstRequestID+i
		}
		res.Sequence = uint64(a.firstSeq) + i
		if a.op == protocol.OpPubBatch {
			r.frames = res.AppendBatchOK(r.frames)
		} else {
			r.frames = res.AppendOK(r.frames)
		}
		r.endRequestID++
	}
}

func (s *Shard) deliverOKResponses() {
	r := &s.pendingOKBatch
	if r.client == nil {
		return
	}
	r.client.CompleteRun(r.firstRequestID, r.frames, len(r.frames)/int(r.endRequestID-r.firstRequestID))
	s.markClientForFlush(r.client)
	r.client, r.frames = nil, r.frames[:0]
}

// reportedDurability returns the durability to put in an OK. A flush on a standalone broker counts as quorum
// durability.
func reportedDurability(asked protocol.Durability) protocol.Durability {
	if asked == protocol.DurabilityTopic {
		return protocol.DurabilityQuorum
	}
	return asked
}

// markClientForFlush adds a client to the list that flushClients flushes. It avoids a duplicate entry only if the
// client is the last one in the list, which is the common case.
func (s *Shard) markClientForFlush(c port.Client) {
	if n := len(s.clientsToFlush); n > 0 && s.clientsToFlush[n-1] == c {
		return
	}
	s.clientsToFlush = append(s.clientsToFlush, c)
}

// flushClients flushes each connection that got responses.
func (s *Shard) flushClients() {
	s.deliverOKResponses()
	port.FlushAll(s.clientsToFlush)
	clear(s.clientsToFlush)
	s.clientsToFlush = s.clientsToFlush[:0]
	s.publishTimer.onResponded()
}

// stopWrites refuses all further writes and reports whether err is the first failure. Any goroutine may call it.
func (s *Shard) stopWrites(err error) bool {
	text := "the broker's disk failed; writes are refused until it is restarted: see its log"
	if !s.failure.CompareAndSwap(nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, text)) {
		return false
	}
	s.cfg.OnFailure(err)
	return true
}

// fail stops the shard permanently.
func (s *Shard) fail(err error) {
	if s.stopWrites(fmt.Errorf("shard %d: %w", s.id, err)) {
		s.log.Error("the journal failed; writes are refused until a restart; check the disk",
			logevent.ShardFailed.Attr(), "err", err)
	}
	s.refuseUncommitted(s.failure.Load())
	if s.journal.Err() != nil {
		s.journal.Discard() // the gathering round can never be written, and a shutdown would wait for it
	}
}

// refuseUncommitted sends an error to every publish that waits for a commit. The messages stay in their rounds, so they
// may still be committed later.
func (s *Shard) refuseUncommitted(f *port.Refusal) {
	s.commitWaiters.refuseAll(f)
	s.refuseResponses(&s.gatheringRound, f)
	for i := range s.inFlightRounds.Len() {
		s.refuseResponses(s.inFlightRounds.At(i), f)
	}
}

func (s *Shard) refuseResponses(pending *pendingRound, f *port.Refusal) {
	for i := range pending.responses {
		a := &pending.responses[i]
		if a.appendReq != nil {
			refuseAppend(a.appendReq, f.Code, f.Text, true)
			continue
		}
		s.scratchFrame = protocol.AppendErr(s.scratchFrame[:0], f.Code, a.op, f.Text)
		for j := uint32(0); j < a.requestCount; j++ {
			a.client.Complete(a.firstRequestID+uint64(j), s.scratchFrame)
		}
		s.markClientForFlush(a.client)
	}
	clear(pending.responses)
	pending.responses = pending.responses[:0]
	pending.timing.clearWaiting()
}

func finishAppend(a *port.Append, part *partition, first uint64) {
	a.First, a.Committed, a.Last, a.Code = first, uint64(part.lastCommittedSeq), uint64(part.lastAppendedSeq), 0
	a.Sink.Appended(a)
}

func refuseAppend(a *port.Append, code protocol.ErrorCode, text string, uncertain bool) {
	a.Code, a.Text, a.Uncertain = code, text, uncertain
	a.Sink.Appended(a)
}
