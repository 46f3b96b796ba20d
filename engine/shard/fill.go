package shard

import ()

// fillRound fills the gathering round from all backlogs, until they are empty or have to wait. Proposals come first,
// then publishes, then atomic writes. An atomic write or a publish that has missed a round leads the next one.
func (s *Shard) fillRound() {
	writes := &s.atomicWriteBacklog
	writes.setPaused(s.mustPauseBulkWrites())
	if writes.headMissedLastRound {
		if records, _ := s.journal.Gathered(); records == 0 {
			writes.headMissedLastRound = false
			writes.appendAll()
		}
	}
	s.nowMs = s.cfg.WallMs()
	if records, _ := s.journal.Gathered(); records == 0 {
		s.publishBacklog.appendOverdueSpan()
	}
	if s.proposalBacklog.appendAll() {
		s.publishBacklog.appendPublishes()
	} else if full := s.space.refusal(); full != nil {
		s.publishBacklog.refuseNewMessages(full) // the proposal may wait until space is freed
	}
	writes.appendAll()
}

// unflushedReserveBytes is how far quiet topics and ACKs may take a leader beyond Config.MaxUnflushedBytes. It exceeds
// the largest round, because the last bulk write before the pause may be that large.
const unflushedReserveBytes = 24 << 20

// mustPauseBulkWrites reports whether writeback, a leader's journal or its commits lag, or publishes are throttled for a
// follower's catch-up.
func (s *Shard) mustPauseBulkWrites() bool {
	unwritten, l := s.storeLoop.pendingWritebackBytes.Load(), s.repl.leader()
	if s.flushPolicy.writesBehind {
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
