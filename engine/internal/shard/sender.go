package shard

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// roundResendTimeout is how long a leader waits for an acknowledgement before it sends the rounds again.
const roundResendTimeout = time.Second

// roundSender sends a leader's rounds to one follower, and handles that follower's responses.
type roundSender struct {
	repl *replication
	peer replica.NodeID

	// hasUnackedRounds is set while the follower has not acknowledged all that it was sent. awaitingAckSince is the
	// start of the resend timeout. The timeout restarts when ackedIndex advances and when the rounds are resent.
	hasUnackedRounds bool
	awaitingAckSince time.Duration
	ackedIndex       replica.Index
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

// join starts sending to a follower whose log ends at end.
func (s *roundSender) join(o replica.PeerJoined, end replica.End) {
	r := s.repl
	s.logDivergence(r.log.Join(s.peer, o.Epoch, o.Instance, o.Voter, end))
	s.catchupTracker.begin(r.shard.cfg.Now(), r.log.Last().Index)
}

// onAck handles an acknowledgement, and reports whether it has advanced the commit index.
func (s *roundSender) onAck(f *peerwire.Flushed, arrivedAt time.Duration) bool {
	r := s.repl
	if f.Epoch == r.log.Epoch() {
		s.ackTimer.onAck(f.Index, arrivedAt, r.history.sealedAt)
		s.sampleFlushLatency(f.Index, arrivedAt)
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

func (s *roundSender) onRejected(f *peerwire.Reject) {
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
	return s.repl.peers.Append(s.peer, &probe, nil, nil)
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
	if s.needsCatchup && now-s.behindNotifiedAt < roundResendTimeout {
		return
	}
	s.needsCatchup, s.behindNotifiedAt = true, now
	r.peers.Bulk(s.peer, &peerwire.Behind{
		Transfer: peerwire.Transfer{Log: uint16(r.shard.id)}, Epoch: r.log.Epoch(), Base: r.pointBeforeMemory(),
		Committed: r.commitPoint(),
	}, nil, nil)
}

// resendUnacked resends the rounds that the follower has not acknowledged within roundResendTimeout, because the
// transport may have lost them. It returns when the next timeout expires.
func (s *roundSender) resendUnacked(now time.Duration) (next time.Duration) {
	log := s.repl.log
	next = wal.Never
	if s.needsCatchup {
		next = s.behindNotifiedAt + roundResendTimeout
	}
	if !log.Unanswered(s.peer) {
		s.hasUnackedRounds = false
		return next
	}
	if acked, _ := log.PeerWindow(s.peer); !s.hasUnackedRounds || acked != s.ackedIndex {
		s.hasUnackedRounds, s.ackedIndex, s.awaitingAckSince = true, acked, now
	}
	if now-s.awaitingAckSince >= roundResendTimeout {
		s.awaitingAckSince = now
		log.Resend(s.peer)
		s.sendRounds()
	}
	return min(next, s.awaitingAckSince+roundResendTimeout)
}
