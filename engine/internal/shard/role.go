package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// The node's control loop sets a shard's role in the cluster with these methods. They take effect in the order of the
// calls.

// Fence makes the log refuse lower epochs and passes done its end. A leader steps down and refuses publishes with why.
// With resume, a log that was behind takes rounds again in a new epoch.
func (s *Shard) Fence(epoch replica.Epoch, resume bool, why *port.Refusal, done func(replica.End)) {
	s.do(func() {
		r := s.repl
		if epoch > r.fenced {
			r.fenced, r.agreed = epoch, 0
			if resume {
				r.log.Resume()
			}
		}
		end := r.log.Fence(epoch)
		if r.leading && !r.log.Leading() {
			r.depose(why)
		}
		if r.log.Epoch() == 0 {
			r.epoch, r.leader = 0, 0
			r.dropIncoming()
		}
		done(end)
	})
}

// Lead opens an epoch. opened gets the log's end once the opening round is committed and has reached the coordinator.
func (s *Shard) Lead(epoch replica.Epoch, opened func(replica.End), failed func(error)) {
	s.do(func() {
		if err := s.repl.lead(epoch, opened); err != nil {
			failed(err)
		}
	})
}

// Follow takes a leader's rounds from now on.
func (s *Shard) Follow(o replica.FollowLeader, failed func(error)) {
	s.do(func() {
		r := s.repl
		if err := r.log.Follow(o.Epoch); err != nil {
			failed(err)
			return
		}
		r.leading, r.epoch, r.leader, r.instance, r.voter = false, o.Epoch, o.Leader, o.Instance, o.Voter
		r.acked, r.offered = peerwire.Flushed{}, 0
	})
}

// Probe makes the leader of epoch seal a round, even an empty one, and passes done its position.
func (s *Shard) Probe(epoch replica.Epoch, done func(replica.End)) {
	s.do(func() {
		if r := s.repl; r.leading && epoch == r.epoch {
			r.probing = true
			r.probed = func(i replica.Index) { done(replica.End{Last: replica.Point{Epoch: r.epoch, Index: i}}) }
		}
	})
}

// PeerJoined starts replicating to a follower. o.Ends must include this log.
func (s *Shard) PeerJoined(o replica.PeerJoined) {
	end := o.Ends[s.id]
	s.do(func() {
		r := s.repl
		r.logDivergence(o.Peer, r.log.Join(o.Peer, o.Epoch, o.Instance, o.Voter, end))
		r.joined(o.Peer)
		r.advance()
	})
}

// PeerLeft stops replicating to a follower.
func (s *Shard) PeerLeft(peer replica.NodeID) { s.do(func() { s.repl.log.Left(peer) }) }

// LeaderCommit takes the commit index from a heartbeat. With doubt the heartbeat may be old, so the log does not count
// as complete.
func (s *Shard) LeaderCommit(epoch replica.Epoch, index replica.Index, doubt bool) {
	if doubt {
		s.repl.progress.doubts.Add(1)
	}
	s.do(func() {
		if doubt {
			s.repl.log.Doubt()
		}
		s.repl.log.LeaderCommit(epoch, index)
		s.repl.advance()
		if doubt {
			s.repl.report()
			s.repl.progress.doubts.Add(-1)
		}
	})
}

// SetReadOnly refuses publishes with why, including those that wait for a commit. nil accepts them again.
func (s *Shard) SetReadOnly(why *port.Refusal) {
	s.repl.readOnly.Store(why) // event loops see it at once
	s.do(func() {
		s.repl.readOnly.Store(why)
		if why != nil && s.repl.leading {
			s.refuseUncommitted(why)
		}
	})
}

// AfterResponses calls done once the earlier calls have taken effect and their responses have reached the connections.
func (s *Shard) AfterResponses(done func()) {
	s.do(func() {
		s.flushClients()
		done()
	})
}

// SetNoRoom refuses new publishes with why because no majority has free space. nil accepts them again.
func (s *Shard) SetNoRoom(why *port.Refusal) { s.repl.noRoom.Store(why) }

// KeepLeading says that no other node can take over the damaged partitions, so publishes to them fail instead of being
// retried. It reports whether this is the first call.
func (s *Shard) KeepLeading() bool { return !s.repl.keepsLeading.Swap(true) }
