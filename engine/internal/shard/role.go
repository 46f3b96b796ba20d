package shard

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// The node's control loop sets a shard's role in the cluster with these methods. They take effect in the order of the
// calls.

// FenceOlderEpochs makes the log refuse epochs below the given one, and calls done with the log's end. If this shard
// leads in a lower epoch, it steps down and refuses publishes, with the parameter why as the error. If resume is set
// and the epoch is new, a log that was suspended for a catch-up accepts rounds again.
func (s *Shard) FenceOlderEpochs(epoch replica.Epoch, resume bool, why *port.Refusal, done func(replica.End)) {
	s.post(func() {
		r := s.repl
		if epoch > r.minAcceptedEpoch {
			r.minAcceptedEpoch, r.fetchMatchIndex = epoch, 0
			if resume {
				r.log.Resume()
			}
		}
		end := r.log.Fence(epoch)
		if r.leading && !r.log.Leading() {
			r.stepDown(why)
		}
		if r.log.Epoch() == 0 {
			r.epoch, r.leader = 0, 0
			r.dropIncoming()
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
		r.leading, r.epoch, r.leader, r.nodeInstance, r.isVoter = false, o.Epoch, o.Leader, o.Instance, o.Voter
		r.lastAckSent, r.highestOfferedIndex = peerwire.Flushed{}, 0
	})
}

// SealProbeRound makes this shard write a round, even an empty one, and calls done with the round's position. It does
// nothing unless the shard leads in the given epoch.
func (s *Shard) SealProbeRound(epoch replica.Epoch, done func(replica.End)) {
	s.post(func() {
		if r := s.repl; r.leading && epoch == r.epoch {
			r.needsProbeRound = true
			r.onProbeRoundSealed = func(i replica.Index) {
				done(replica.End{Last: replica.Point{Epoch: r.epoch, Index: i}})
			}
		}
	})
}

// OnPeerJoined starts replicating to a follower. o.Ends must include this log.
func (s *Shard) OnPeerJoined(o replica.PeerJoined) {
	end := o.Ends[s.id]
	s.post(func() {
		r := s.repl
		r.logDivergence(o.Peer, r.log.Join(o.Peer, o.Epoch, o.Instance, o.Voter, end))
		r.suspendLatencySampling(o.Peer)
		r.advanceCommit()
	})
}

// OnPeerLeft stops replicating to a follower.
func (s *Shard) OnPeerLeft(peer replica.NodeID) { s.post(func() { s.repl.log.Left(peer) }) }

// ExpediteCommits makes the leader report each commit to a follower at once, for the duration d.
func (s *Shard) ExpediteCommits(peer replica.NodeID, d time.Duration) {
	s.post(func() {
		if i := slices.Index(s.repl.peerIDs, peer); i >= 0 {
			s.repl.followers[i].expediteUntil = s.cfg.Now() + d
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
		if why != nil && s.repl.leading {
			s.refuseUncommitted(why)
		}
	})
}

// RunAfterResponsesFlushed calls done once all earlier calls on this shard have taken effect, and the responses that
// they caused have reached the clients' connections.
func (s *Shard) RunAfterResponsesFlushed(done func()) {
	s.post(func() {
		s.flushClients()
		done()
	})
}

// SetQuorumDiskFull makes the shard refuse new publishes because no majority of the nodes has free disk space. The
// parameter why is the error to send. If it is nil, publishes are accepted again.
func (s *Shard) SetQuorumDiskFull(why *port.Refusal) { s.repl.quorumDiskFullRefusal.Store(why) }

// KeepLeadingDespiteDamage records that no other node can take over the damaged partitions, so publishes to them fail
// instead of being retried. It reports whether this is the first call.
func (s *Shard) KeepLeadingDespiteDamage() bool { return !s.repl.leadsDespiteDamage.Swap(true) }
