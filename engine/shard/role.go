package shard

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

var noLeaderRefusal = port.NewRefusal(protocol.CodeStaleLeaderEpoch, port.NoLeaderText)

// role is what a shard does in its cluster: a *leader or a *follower. A change of role replaces the whole value.
type role interface {
	// publishRefusal returns the error for publishes if this node does not lead or cannot commit, and otherwise nil.
	publishRefusal() *port.Refusal
	// awaitsJournal reports whether something waits for journal capacity, for which the shard must poll.
	awaitsJournal() bool
	// inSteadyState reports whether no catch-up, fetch, opening round or probe round is under way.
	inSteadyState() bool
	// handleFrame takes ownership of a peer's frame. It drops a frame that is meant for the other role.
	handleFrame(pf *peerFrame)
	// submitRounds starts the writes of the rounds that are ready.
	submitRounds()
	// sendPending sends the frames that are due, and returns when the next timer expires.
	sendPending(now time.Duration) (next time.Duration)
	// onCommitted is called after committed rounds were handed over, even if there were none.
	onCommitted(commit replica.Index)
	// onPeerConnected repeats what may have been lost with the previous connection to a peer.
	onPeerConnected(peer replica.NodeID)
}

// leader returns the role if the shard leads, and otherwise nil. r is nil on a standalone broker.
func (r *replication) leader() *leader {
	if r == nil {
		return nil
	}
	l, _ := r.role.(*leader)
	return l
}

// follower returns the role if the shard follows, and otherwise nil. r is nil on a standalone broker.
func (r *replication) follower() *follower {
	if r == nil {
		return nil
	}
	f, _ := r.role.(*follower)
	return f
}

func (r *replication) leads() bool { return r.leader() != nil }

// catchup returns the receiver of the bulk catch-up that is under way, or nil.
func (r *replication) catchup() *catchupReceiver {
	if f := r.follower(); f != nil {
		return f.catchup
	}
	return nil
}

// postToLeader calls fn in the shard's next turn, if the shard leads then.
func (r *replication) postToLeader(fn func(*leader)) {
	r.shard.post(func() {
		if l := r.leader(); l != nil {
			fn(l)
		}
	})
}

// postToFollower calls fn in the shard's next turn, unless the shard leads then.
func (r *replication) postToFollower(fn func(*follower)) {
	r.shard.post(func() {
		if f := r.follower(); f != nil {
			fn(f)
		}
	})
}

// becomeLeader makes this node the leader of epoch. The uncommitted rounds of earlier epochs stay in the log, and
// commit together with the epoch's first round, its "opening round".
func (r *replication) becomeLeader(epoch replica.Epoch, opened func(replica.End)) error {
	if r.catchup() != nil {
		return fmt.Errorf("%w: lead epoch %d during a catch-up", replica.ErrLogState, epoch)
	}
	if err := r.log.Lead(epoch); err != nil {
		return err
	}
	if f := r.follower(); f != nil {
		f.releaseFrames()
	}
	r.shard.journal.Discard()
	if len(r.peerIDs) > 0 { // without followers, every commit needs this node's write
		r.shard.flushPolicy.writesBehind = true
		r.shard.journal.SetBacklog(r.shard.cfg.MaxUnflushedBytes + unflushedReserveBytes)
	}
	r.topicDropRoundIndex = 0
	if last, commit := r.log.Last(), r.log.Commit(); last.Index > commit {
		r.logger.Debug("log has rounds from earlier epochs that may be uncommitted", logevent.UncommittedTail.Attr(),
			"log", r.shard.id, "last", last, "committed", commit)
	}
	r.role = newLeader(r, epoch, opened)
	r.shard.epoch = wal.Epoch(epoch)
	// Rounds from earlier epochs commit with the opening round, so new messages must continue after their sequences.
	for i := range r.shard.inFlightRounds.Len() {
		if mutant.Is("sequence-reused") {
			break
		}
		r.shard.applyPeerRound(r.shard.inFlightRounds.At(i).repl.round)
	}
	return nil
}

// stepDown ends leadership. It refuses the publishes that wait for a commit, keeps the sealed rounds, and rolls the
// producer windows back to what is committed. The engine is then reopened, unless its disk has failed.
func (r *replication) stepDown(f *port.Refusal) {
	r.role = newFollower(r, f)
	r.shard.refuseUncommitted(f)
	r.shard.journal.Discard()
	r.shard.rollBackDedup()
}

// The node's control loop sets a shard's role in the cluster with these methods. They take effect in the order of the
// calls.

// FenceOlderEpochs makes the log refuse epochs below the given one, and calls done with the log's end. If this shard
// leads in a lower epoch, it steps down and refuses publishes, with the parameter why as the error. If resume is set
// and the epoch is new, a log that was suspended for a catch-up accepts rounds again.
func (s *Shard) FenceOlderEpochs(epoch replica.Epoch, resume bool, why *port.Refusal, done func(replica.End)) {
	s.post(func() {
		r := s.repl
		isNewEpoch := epoch > r.minAcceptedEpoch
		if isNewEpoch {
			r.minAcceptedEpoch = epoch
			if resume {
				r.log.Resume()
			}
		}
		end := r.log.Fence(epoch)
		if r.leads() && !r.log.Leading() {
			r.stepDown(why)
		}
		if f := r.follower(); f != nil {
			f.onFenced(isNewEpoch)
		}
		done(end)
	})
}

// Lead makes this shard the leader of its log in epoch. opened is called with the log's end once the epoch's first
// round is committed and has reached the coordinator. failed is called instead if the log cannot lead.
func (s *Shard) Lead(epoch replica.Epoch, opened func(replica.End), failed func(error)) {
	s.post(func() {
		if err := s.repl.becomeLeader(epoch, opened); err != nil {
			failed(err)
		}
	})
}

// Follow makes the log accept a leader's rounds from now on.
func (s *Shard) Follow(o replica.FollowLeader, failed func(error)) {
	s.post(func() {
		r := s.repl
		if err := r.log.Follow(o.Epoch); err != nil {
			failed(err)
			return
		}
		if r.leads() {
			r.stepDown(noLeaderRefusal)
		}
		r.nodeInstance = o.Instance
		r.follower().follow(o)
	})
}

// SealProbeRound makes this shard write a round, even an empty one, and calls done with the round's position. It does
// nothing unless the shard leads in the given epoch.
func (s *Shard) SealProbeRound(epoch replica.Epoch, done func(replica.End)) {
	s.repl.postToLeader(func(l *leader) {
		if epoch == l.epoch {
			l.needsProbeRound = true
			l.onProbeRoundSealed = func(i replica.Index) {
				done(replica.End{Last: replica.Point{Epoch: epoch, Index: i}})
			}
		}
	})
}

// OnPeerJoined starts replicating to a follower. o.Ends must include this log.
func (s *Shard) OnPeerJoined(o replica.PeerJoined) {
	end := o.Ends[s.id]
	s.repl.postToLeader(func(l *leader) {
		if sender := l.senderTo(o.Peer); sender != nil {
			sender.join(o, end)
			s.repl.advanceCommit()
		}
	})
}

// OnPeerLeft stops replicating to a follower.
func (s *Shard) OnPeerLeft(peer replica.NodeID) { s.post(func() { s.repl.log.Left(peer) }) }

// ExpediteCommits makes the leader report each commit to a follower at once, for the duration d.
func (s *Shard) ExpediteCommits(peer replica.NodeID, d time.Duration) {
	s.repl.postToLeader(func(l *leader) {
		if sender := l.senderTo(peer); sender != nil {
			sender.expediteUntil = s.cfg.Now() + d
		}
	})
}

// ApplyLeaderCommit applies the commit index from a leader's heartbeat. The parameter doubt is true if the heartbeat
// may be outdated. The log then no longer counts as having every committed round; see replica.Log.Doubt.
func (s *Shard) ApplyLeaderCommit(epoch replica.Epoch, index replica.Index, doubt bool) {
	if doubt {
		s.repl.progress.queuedStaleHeartbeats.Add(1)
	}
	s.post(func() {
		if doubt {
			s.repl.log.Doubt()
		}
		s.repl.log.LeaderCommit(epoch, index)
		s.repl.advanceCommit()
		if doubt {
			s.repl.exposeProgress()
			s.repl.progress.queuedStaleHeartbeats.Add(-1)
		}
	})
}

// SetReadOnly makes the shard refuse publishes, including those that wait for a commit. The parameter why is the error
// to send. If it is nil, publishes are accepted again.
func (s *Shard) SetReadOnly(why *port.Refusal) {
	s.repl.readOnlyRefusal.Store(why) // event loops see it at once
	s.post(func() {
		s.repl.readOnlyRefusal.Store(why)
		if why != nil && s.repl.leads() {
			s.refuseUncommitted(why)
		}
	})
}

// RunAfterResponsesFlushed calls done once all earlier calls on this shard have taken effect, and the responses that
// they caused have reached the clients' connections.
func (s *Shard) RunAfterResponsesFlushed(done func()) {
	s.post(func() {
		s.responder.flush()
		done()
	})
}

// SetQuorumDiskFull makes the shard refuse new publishes because no majority of the nodes has free disk space. The
// parameter why is the error to send. If it is nil, publishes are accepted again.
func (s *Shard) SetQuorumDiskFull(why *port.Refusal) { s.repl.quorumDiskFullRefusal.Store(why) }

// KeepLeadingDespiteDamage records that no other node can take over the damaged partitions, so publishes to them fail
// instead of being retried. It reports whether this is the first call.
func (s *Shard) KeepLeadingDespiteDamage() bool { return !s.repl.leadsDespiteDamage.Swap(true) }
