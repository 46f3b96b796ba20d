package shard

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// probeInterval is how long a leader waits for an acknowledgement before it probes the follower. It is also the
	// shortest time between two resends for a gap, and between two notices that the follower is behind.
	probeInterval = time.Second
	// maxCountedProbes bounds roundSender.openProbeCount, and so the round trips by which lost probes delay a resend.
	maxCountedProbes = 32
)

// roundSender sends a leader's rounds to one follower, and handles that follower's responses.
//
// It resends rounds only after a lost connection, or when the follower reports a gap. Silence proves nothing, because
// the rounds may still be queued on a slow link. The sender then queues a probe after them, which the follower rejects
// if it has dropped any.
type roundSender struct {
	repl     *replication
	peer     replica.NodeID
	instance replica.Instance // as of the last join

	// hasUnackedRounds is set while the follower has not acknowledged all that it was sent. awaitingAckSince is the
	// start of the wait for that. The wait restarts when ackedIndex advances, and after each timeout.
	hasUnackedRounds bool
	awaitingAckSince time.Duration
	ackedIndex       replica.Index
	// needsProbe is set until the transport has accepted a probe.
	needsProbe bool
	// openProbeCount is how many of the probes since the last resend the follower may still reject, and lastProbedIndex
	// is the round that the newest one asked for. staleProbeCount is the same count for the earlier probes, whose
	// rejections say nothing about the resent rounds.
	openProbeCount, staleProbeCount int
	lastProbedIndex                 replica.Index
	nextResendAt                    time.Duration // gaps are ignored until then

	// needsCatchup is set if the follower needs rounds that are no longer in memory. behindNotifiedAt is when the
	// follower was last notified of that.
	needsCatchup     bool
	behindNotifiedAt time.Duration
	// Until expediteUntil, the follower is sent each new commit index at once; 0 means that it has not asked for that.
	// lastExpeditedCommitIndex is the last commit index that was sent in this way.
	expediteUntil            time.Duration
	lastExpeditedCommitIndex replica.Index

	ackTimer     ackTimer
	flushLatency *flushLatencyEstimator
	// lastSampledIndex is the newest round that was used as a sample of flushLatency. No round is sampled while the
	// follower catches up.
	lastSampledIndex replica.Index
	catchupTracker   catchupTracker
}

// join starts sending to a follower whose log ends at end. A follower also joins again after a pause, when the rounds
// that it lacks may still be on their way. It then gets a probe instead of a second copy.
func (s *roundSender) join(o replica.PeerJoined, end replica.End) {
	r := s.repl
	_, firstUnsent := r.log.PeerWindow(s.peer)
	err := r.log.Join(s.peer, o.Epoch, o.Instance, o.Voter, end)
	s.logDivergence(err)
	s.catchupTracker.begin(r.shard.cfg.Now(), r.log.Last().Index)
	if err == nil && o.Instance == s.instance && !s.lacksEvictedRounds() {
		s.skipRoundsBefore(firstUnsent)
	}
	s.instance, s.nextResendAt = o.Instance, 0
}

// skipRoundsBefore counts the rounds before an index as sent, and probes for them.
func (s *roundSender) skipRoundsBefore(index replica.Index) {
	for {
		send, _ := s.repl.log.Next(s.peer)
		if send.Index == 0 || send.Index >= index {
			return
		}
		s.repl.log.Sent(s.peer, send)
		s.needsProbe = true
	}
}

// lacksEvictedRounds reports whether a round that the follower has not acknowledged has left the history.
func (s *roundSender) lacksEvictedRounds() bool {
	acked, _ := s.repl.log.PeerWindow(s.peer)
	return acked+1 < s.repl.firstIndexInMemory()
}

// resendUnacked makes sendRounds start again after the last acknowledged round.
func (s *roundSender) resendUnacked() {
	s.repl.log.Resend(s.peer)
	s.staleProbeCount, s.openProbeCount = s.openProbeCount, 0
	s.nextResendAt = s.repl.shard.cfg.Now() + probeInterval
}

// onAck handles an acknowledgement, and reports whether it has advanced the commit index.
func (s *roundSender) onAck(f *peerwire.Flushed, arrivedAt time.Duration) bool {
	r := s.repl
	if f.Epoch == r.log.Epoch() {
		s.ackTimer.onAck(f.Index, arrivedAt, r.history.sealedAt)
		s.sampleFlushLatency(f.Index, arrivedAt)
		if f.Index >= s.lastProbedIndex {
			s.openProbeCount, s.staleProbeCount = 0, 0
		}
	}
	return r.log.PeerFlushed(s.peer, f.Epoch, f.Instance, f.Voter, f.Index)
}

// sampleFlushLatency records an acknowledgement as a sample, unless the follower is catching up. The sample ends when
// the acknowledgement arrived, not now, because the shard may have been busy in between.
func (s *roundSender) sampleFlushLatency(index replica.Index, arrivedAt time.Duration) {
	if index <= s.lastSampledIndex || s.catchupTracker.update(arrivedAt, index, s.repl.log.Last().Index) {
		return
	}
	if sealed := s.repl.history.sealedAt(index); sealed != 0 {
		s.lastSampledIndex = index
		s.flushLatency.add(arrivedAt - sealed)
	}
}

// onRejected handles a rejection. One gap can cause several of them, but only one resend.
func (s *roundSender) onRejected(f *peerwire.Reject) {
	if f.Verdict == replica.Gap && f.Epoch == s.repl.log.Epoch() && f.Instance == s.instance {
		if s.staleProbeCount > 0 {
			// A rejection does not name its probe, so it may concern the resent rounds after all. Ask again.
			s.staleProbeCount--
			s.needsProbe = true
			return
		}
		if s.repl.shard.cfg.Now() < s.nextResendAt {
			return // if the gap remains, the next probe finds it
		}
		s.resendUnacked()
	}
	s.logDivergence(s.repl.log.Rejected(s.peer, f.Epoch, f.Instance, f.Verdict, f.End))
}

// logDivergence logs err, the reason why replication to the follower cannot proceed. It does nothing if err is nil.
func (s *roundSender) logDivergence(err error) {
	switch r := s.repl; {
	case err == nil:
	case errors.Is(err, replica.ErrDivergent):
		r.logger.Error("a peer's committed log differs from this node's; "+
			"replication to it has stopped and its data must be rebuilt", logevent.PeerDiverged.Attr(),
			"code", protocol.CodeDivergentCommitted, "peer", r.nodeName(s.peer), "err", err)
	default:
		r.logger.Debug("peer's log did not join replication", "peer", r.nodeName(s.peer), "err", err)
	}
}

// sendRounds sends the rounds that the follower lacks, as far as the transport accepts them.
func (s *roundSender) sendRounds() {
	for {
		send, ok := s.repl.log.Next(s.peer)
		if s.needsProbe && send.Epoch != 0 {
			s.sendProbe(send) // if it is refused, needsProbe stays set
		}
		if !ok {
			s.needsCatchup = false
			s.expediteCommit(send)
			return
		}
		var queued bool
		if send.Index == 0 {
			queued = s.sendProbe(send)
		} else {
			queued = s.sendRound(send)
		}
		if !queued {
			return
		}
		s.repl.log.Sent(s.peer, send)
	}
}

// sendProbe queues an append without a round, which makes the follower check that it has send.Prev. It returns false if
// the connection is down or full.
func (s *roundSender) sendProbe(send replica.Send) (queued bool) {
	probe := peerwire.Append{Log: uint16(s.repl.shard.id), Epoch: send.Epoch, Prev: send.Prev, Commit: send.Commit}
	if !s.repl.peers.Append(s.peer, &probe, nil, nil) {
		return false
	}
	s.needsProbe, s.lastProbedIndex = false, max(s.lastProbedIndex, send.Prev.Index)
	s.openProbeCount = min(s.openProbeCount+1, maxCountedProbes)
	return true
}

// sendRound queues a round. It returns false if the connection is down or full, or if the round is not in memory.
func (s *roundSender) sendRound(send replica.Send) (queued bool) {
	r := s.repl
	round := r.history.roundAt(send.Index)
	if round == nil {
		s.notifyBehind()
		return false
	}
	s.needsCatchup = false
	p, _ := round.Log()
	a := peerwire.Append{
		Log: uint16(r.shard.id), Epoch: send.Epoch, Prev: send.Prev, Point: replicaPoint(p), Commit: send.Commit,
	}
	if a.Point.Epoch < a.Epoch && a.Point.Index > a.Commit {
		r.logger.Debug("resending a round from an earlier epoch", logevent.OldRoundResent.Attr())
	}
	round.Retain()
	if scatter, ok := r.peers.(port.ScatterSender); ok && round.Scattered() {
		queued = scatter.AppendScattered(s.peer, &a, round)
	} else {
		queued = r.peers.Append(s.peer, &a, round.Payload(), round)
	}
	if !queued {
		round.Release()
	}
	return queued
}

// expediteCommit sends a new commit index in a probe, if the follower has asked for that. The parameter idle is what
// Log.Next returned after the last round; it is zero if the follower has not joined.
func (s *roundSender) expediteCommit(idle replica.Send) {
	if s.expediteUntil == 0 || idle.Commit <= s.lastExpeditedCommitIndex {
		return
	}
	if s.repl.shard.cfg.Now() > s.expediteUntil {
		s.expediteUntil = 0
		return
	}
	if s.sendProbe(idle) {
		s.lastExpeditedCommitIndex = idle.Commit
	}
}

// notifyBehind periodically tells the follower that it needs rounds that are no longer in memory.
func (s *roundSender) notifyBehind() {
	r, now := s.repl, s.repl.shard.cfg.Now()
	if s.needsCatchup && now-s.behindNotifiedAt < probeInterval {
		return
	}
	s.needsCatchup, s.behindNotifiedAt = true, now
	r.peers.Bulk(s.peer, &peerwire.Behind{
		Transfer: peerwire.Transfer{Log: uint16(r.shard.id)}, Epoch: r.log.Epoch(), Base: r.pointBeforeMemory(),
		Committed: r.commitPoint(),
	}, nil, nil)
}

// probeIfSilent probes a follower that has acknowledged nothing for probeInterval, although it was sent something. It
// returns when the next timeout expires.
func (s *roundSender) probeIfSilent(now time.Duration) (next time.Duration) {
	log := s.repl.log
	next = wal.Never
	if s.needsCatchup {
		next = s.behindNotifiedAt + probeInterval
	}
	if !log.Unanswered(s.peer) {
		s.hasUnackedRounds = false
		return next
	}
	if acked, _ := log.PeerWindow(s.peer); !s.hasUnackedRounds || acked != s.ackedIndex {
		s.hasUnackedRounds, s.ackedIndex, s.awaitingAckSince = true, acked, now
	}
	if now-s.awaitingAckSince >= probeInterval {
		s.awaitingAckSince = now
		if s.lacksEvictedRounds() {
			// This sends no rounds, but offers a catch-up. A follower with a full disk may need one to free space.
			log.Resend(s.peer)
		} else {
			s.needsProbe = true
		}
		s.sendRounds()
	}
	return min(next, s.awaitingAckSince+probeInterval)
}
