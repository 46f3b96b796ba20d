package shard

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// commitLatencyEstimator estimates the 98th percentile of the time from seal to commit. Any goroutine may read it. A
// round that takes longer than the estimate raises it by up to a quarter, and any other round lowers it by 0.5%. The
// estimate therefore settles where one round in fifty takes longer. It adapts to a change within a few hundred rounds.
type commitLatencyEstimator struct{ estimateNs atomic.Int64 }

func (l *commitLatencyEstimator) add(d time.Duration) {
	q := l.estimateNs.Load()
	switch {
	case q == 0:
		q = int64(d)
	case int64(d) > q:
		q = min(q+q/4+1, int64(d))
	default:
		q -= q / 200
	}
	l.estimateNs.Store(q)
}

func (l *commitLatencyEstimator) get() time.Duration { return time.Duration(l.estimateNs.Load()) }

// followerState is what a leading shard remembers of a follower.
type followerState struct {
	// hasUnackedRounds is set while the follower has not acknowledged all that it was sent. awaitingAckSince is the
	// start of the resend timeout. The timeout restarts when ackedIndex advances and when the rounds are resent.
	hasUnackedRounds bool
	awaitingAckSince time.Duration
	ackedIndex       replica.Index
	// needsCatchup is set if the follower needs rounds that are no longer in memory. behindNotifiedAt is when the
	// follower was last notified of that.
	needsCatchup     bool
	behindNotifiedAt time.Duration
	// lastSampledIndex is the newest round that was used as a sample of the follower's flush latency. No round is
	// sampled while the follower catches up.
	lastSampledIndex replica.Index
	catchupTracker   catchupTracker
	// Until expediteUntil, the follower is sent each new commit index at once; 0 means that it has not asked for that.
	// lastExpeditedCommitIndex is the last commit index that was sent in this way.
	expediteUntil            time.Duration
	lastExpeditedCommitIndex replica.Index
}

// stepDown ends leadership. It refuses the publishes that wait for a commit, keeps the sealed rounds, and rolls the
// producer windows back to what is committed. The engine is then reopened, unless its disk has failed.
func (r *replication) stepDown(f *port.Refusal) {
	r.leading, r.needsOpeningRound, r.needsProbeRound, r.onEpochOpened, r.onProbeRoundSealed =
		false, false, false, nil, nil
	r.notLeaderRefusal = f
	r.shard.refuseUncommitted(f)
	r.shard.journal.Discard()
	r.shard.gatheringRoundHold.release()
	r.shard.rollBackDedup()
}

// becomeLeader makes this node the leader of epoch. The uncommitted rounds of earlier epochs stay in the log, and
// commit together with the epoch's first round, its "opening round".
func (r *replication) becomeLeader(epoch replica.Epoch, opened func(replica.End)) error {
	if err := r.log.Lead(epoch); err != nil {
		return err
	}
	r.dropIncoming()
	r.shard.journal.Discard()
	if len(r.peerIDs) > 0 { // without followers, every commit needs this node's write
		r.shard.writesBehind = true
		r.shard.journal.SetBacklog(r.shard.cfg.MaxUnflushedBytes + unflushedReserveBytes)
	}
	r.topicDropRoundIndex = 0
	if last, commit := r.log.Last(), r.log.Commit(); last.Index > commit {
		r.logger.Debug("log has rounds from earlier epochs that may be uncommitted", logevent.UncommittedTail.Attr(),
			"log", r.shard.id, "last", last, "committed", commit)
	}
	r.epoch, r.leader, r.leading, r.needsOpeningRound = epoch, 0, true, true
	r.onEpochOpened = func() { opened(r.log.End()) }
	r.shard.epoch = wal.Epoch(epoch)
	// Rounds from earlier epochs commit with the opening round, so new messages must continue after their sequences.
	for i := range r.shard.inFlightRounds.Len() {
		if mutant.Is("sequence-reused") {
			break
		}
		r.shard.applyPeerRound(r.shard.inFlightRounds.At(i).repl.round)
	}
	for i := range r.followers {
		r.followers[i] = followerState{awaitingAckSince: r.shard.cfg.Now()}
	}
	return nil
}

// maybeSealRound starts the write of the round being filled, if it is ready, and sends the round to the followers at
// once, so that the disks of all nodes work at the same time. The round waits until the previous one is flushed here or
// committed, whichever comes first.
func (r *replication) maybeSealRound() {
	s := r.shard
	records, _ := s.journal.Gathered()
	if s.journal.Busy() || s.journal.Err() != nil || (records == 0 && !r.needsOpeningRound && !r.needsProbeRound) {
		return
	}
	prev, ahead := r.log.Last(), s.journal.DeviceFull()
	awaitsPrevious := ahead && (r.log.Commit() < prev.Index || mutant.Is("seal-waits-for-flush"))
	if awaitsPrevious || (records > 0 && s.maybeHoldRound(records)) {
		return
	}
	point := replica.Point{Epoch: r.epoch, Index: prev.Index + 1}
	var flags wal.RoundFlags
	if r.needsOpeningRound {
		flags = wal.OpeningRound
	}
	if err := s.journal.Stamp(logPoint(point), wal.Epoch(prev.Epoch), wal.LogIndex(r.log.Commit()), flags); err != nil {
		s.handleAppendError(err)
		return
	}
	stamp, err := r.log.Seal()
	if err != nil || stamp.Point != point {
		s.fail(fmt.Errorf("round was sealed at %s, expected %s: %w", stamp.Point, point,
			errors.Join(err, replica.ErrLogState)))
		return
	}
	if r.needsProbeRound && r.onProbeRoundSealed != nil {
		r.onProbeRoundSealed(point.Index)
	}
	r.needsOpeningRound, r.needsProbeRound, r.onProbeRoundSealed = false, false, nil
	s.gatheringRoundHold.onSealed()
	r.submitRound(stamp.Point, stamp.Ticket, s.gatheringRound.responses)
	s.gatheringRound = pendingRound{}
	if n := len(s.freeResponseLists); n > 0 {
		s.gatheringRound.responses = s.freeResponseLists[n-1]
		s.freeResponseLists = s.freeResponseLists[:n-1]
	}
	r.sendToFollowers()
	if ahead && !r.loggedAheadOfDisk {
		r.loggedAheadOfDisk = true
		r.logger.Debug("sealed a round before the leader's previous write had ended", logevent.AheadOfDisk.Attr())
	}
	if ahead && mutant.Is("waiting-round-votes") {
		r.log.Flushed(stamp.Ticket)
	}
}

// mustThrottlePublishes refills the token bucket, and reports whether publishes must wait so that a follower can catch
// up.
func (r *replication) mustThrottlePublishes() bool {
	return r.throttleBytesPerSecond > 0 && r.throttleBucket.Fill(r.shard.cfg.Now(), r.throttleBytesPerSecond) <= 0
}

// measureCommit records the latency and the size of a round that has just committed.
func (r *replication) measureCommit(round *replicaRound) {
	now := r.shard.cfg.Now()
	r.commitLatency.add(now - round.sealedAt)
	if !r.commitWindow.RecordCommit(now, round.round.Bytes()) {
		return
	}
	var roundTrip time.Duration
	if meter, ok := r.peers.(port.RoundTripMeter); ok {
		roundTrip = meter.RoundTrip(r.lastCommitAdvancingPeer)
	}
	r.commitWindow.Resize(now, roundTrip)
}

// commitWindowFull reports whether the bytes that are submitted but not yet committed have reached the limit of
// r.commitWindow.
func (r *replication) commitWindowFull() bool {
	rounds, committed := &r.shard.inFlightRounds, r.handedOverRoundCount()
	if committed == rounds.Len() {
		return false
	}
	oldest := &rounds.At(committed).repl
	return r.sealedBytes-oldest.cumulativeBytes+int64(oldest.round.Bytes()) >= r.commitWindow.LimitBytes()
}

// submitRound submits the gathering round, which already carries its log position p, to the disk. It adds the round to
// Shard.inFlightRounds.
func (r *replication) submitRound(p replica.Point, ticket uint64, responses []pendingResponse) {
	s := r.shard
	// A failed shard is exempt from this check. It may have skipped a round when an earlier SealRound returned nil.
	if f := &s.inFlightRounds; f.Len() > 0 && p.Index != f.Back().repl.point.Index+1 && s.failure.Load() == nil {
		invariant.Fail("shard.rounds_contiguous", "shard", s.id, "round", p, "previous", f.Back().repl.point)
	}
	round := s.journal.SealRound()
	if round == nil {
		s.fail(errors.New("the journal rejected a round despite having capacity"))
		return
	}
	round.Retain()
	r.writeTickets.Push(ticket)
	r.sealedBytes += int64(round.Bytes())
	s.inFlightRounds.Push(pendingRound{number: round.Number, responses: responses, repl: replicaRound{
		round: round, point: p, writeTicket: ticket, cumulativeBytes: r.sealedBytes, sealedAt: s.cfg.Now(),
	}})
	s.inFlightRounds.Back().timing = s.publishTimer.onSealed(s.gatheringRound.timing)
}

// sendToFollowers sends each follower the rounds that it lacks, as far as the transport accepts them.
func (r *replication) sendToFollowers() {
	for i, peer := range r.peerIDs {
		for {
			send, ok := r.log.Next(peer)
			if !ok {
				r.followers[i].needsCatchup = false
				if r.followers[i].expediteUntil != 0 {
					r.expediteCommit(i, send)
				}
				break
			}
			a := peerwire.Append{Log: uint16(r.shard.id), Epoch: send.Epoch, Prev: send.Prev, Commit: send.Commit}
			// Index 0 stands for a probe, which carries no round.
			if send.Index == 0 {
				if !r.peers.Append(peer, &a, nil, nil) {
					break
				}
				r.log.Sent(peer, send)
				continue
			}
			round := r.roundAt(send.Index)
			if round == nil {
				r.notifyFollowerBehind(i)
				break
			}
			r.followers[i].needsCatchup = false
			p, _ := round.Log()
			a.Point = replica.Point{Epoch: replica.Epoch(p.Epoch), Index: replica.Index(p.Index)}
			if a.Point.Epoch < r.epoch && a.Point.Index > a.Commit {
				r.logger.Debug("resending a round from an earlier epoch", logevent.OldRoundResent.Attr())
			}
			if !r.sendRound(peer, &a, round) {
				break
			}
			r.log.Sent(peer, send)
		}
	}
}

// sendRound queues a round for a follower, or returns false if the connection is down or full.
func (r *replication) sendRound(peer replica.NodeID, a *peerwire.Append, round *wal.Round) (queued bool) {
	round.Retain()
	if sender, ok := r.peers.(port.ScatterSender); ok && round.Scattered() {
		queued = sender.AppendScattered(peer, a, round)
	} else {
		queued = r.peers.Append(peer, a, round.Payload(), round)
	}
	if !queued {
		round.Release()
	}
	return queued
}

// expediteCommit sends a new commit index to follower i, which has already been sent every round. The index travels in
// a probe, an append without a round, which the follower checks against its log as usual. The parameter idle is what
// Log.Next returned for the follower; it is zero if the follower has not joined.
func (r *replication) expediteCommit(i int, idle replica.Send) {
	f := &r.followers[i]
	if idle.Commit <= f.lastExpeditedCommitIndex {
		return
	}
	if r.shard.cfg.Now() > f.expediteUntil {
		f.expediteUntil = 0
		return
	}
	probe := peerwire.Append{Log: uint16(r.shard.id), Epoch: idle.Epoch, Prev: idle.Prev, Commit: idle.Commit}
	if r.peers.Append(r.peerIDs[i], &probe, nil, nil) {
		f.lastExpeditedCommitIndex = idle.Commit
	}
}

// notifyFollowerBehind periodically tells a follower that it needs rounds that are no longer in memory.
func (r *replication) notifyFollowerBehind(i int) {
	h, now := &r.followers[i], r.shard.cfg.Now()
	if h.needsCatchup && now-h.behindNotifiedAt < roundResendTimeout {
		return
	}
	h.needsCatchup, h.behindNotifiedAt = true, now
	r.peers.Bulk(r.peerIDs[i], &peerwire.Behind{
		Transfer: peerwire.Transfer{Log: uint16(r.shard.id)}, Epoch: r.epoch, Base: r.pointBeforeMemory(),
		Committed: r.commitPoint(),
	}, nil, nil)
}

// resendUnacked resends the rounds that a follower has not acknowledged within roundResendTimeout, because the
// transport may have lost them. It returns when the next timeout expires.
func (r *replication) resendUnacked(now time.Duration) (next time.Duration) {
	next = wal.Never
	for i, peer := range r.peerIDs {
		h := &r.followers[i]
		if h.needsCatchup {
			next = min(next, h.behindNotifiedAt+roundResendTimeout)
		}
		acked, _ := r.log.PeerWindow(peer)
		if !r.log.Unanswered(peer) {
			h.hasUnackedRounds = false
			continue
		}
		if !h.hasUnackedRounds || acked != h.ackedIndex {
			h.hasUnackedRounds, h.ackedIndex, h.awaitingAckSince = true, acked, now
		}
		if now-h.awaitingAckSince >= roundResendTimeout {
			h.awaitingAckSince = now
			r.log.Resend(peer)
			r.sendToFollowers()
		}
		next = min(next, h.awaitingAckSince+roundResendTimeout)
	}
	return next
}
