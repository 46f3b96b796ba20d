package replica

import (
	"slices"
	"time"
)

// successorChooser picks the follower to which an unfit leader hands over.
type successorChooser struct {
	peers                 []peerState
	cfg                   *Config
	now                   time.Duration
	followerProgressKnown bool      // Node.Opened was called, so the leader knows its followers' progress
	leaderUnfitness       Unfitness // why the leader is unfit
}

// choose returns the node to hand over to, or 0. It returns the node in the parameter avoid only if no other node
// qualifies.
func (s *successorChooser) choose(avoid NodeID) (to NodeID) {
	for i := range s.peers {
		if p := &s.peers[i]; s.canTakeOver(p) && (to == 0 || to == avoid) {
			to = p.id
		}
	}
	return to
}

// canTakeOver reports whether p is fit and caught up, and would have a majority.
func (s *successorChooser) canTakeOver(p *peerState) bool {
	if p.unfitReasons != 0 || !s.isLiveVoterWithSpace(p) || p.unflushedBytes() > MaxTransferLag {
		return false
	}
	// A stalled shard of the leader reports no progress. So a follower that had flushed every committed round at the
	// last report qualifies, however old that report is.
	lags := func(l followerLogProgress) bool {
		return !l.caughtUpUnderThisLeader || (l.lastRoundUnflushed && !l.flushedAllCommitted && s.now-l.lagSampledAt > s.cfg.QuorumTimeout)
	}
	if s.followerProgressKnown && slices.ContainsFunc(p.logProgress, lags) {
		return false
	}
	if s.leaderUnfitness&(StalledLoop|StalledDisk) == 0 {
		return true
	}
	// This leader cannot act as a follower until its stalled loop or disk works again. The other nodes must
	// therefore form a majority without it.
	for i := range s.peers {
		if !s.isLiveVoterWithSpace(&s.peers[i]) {
			return false
		}
	}
	return true
}

// isLiveVoterWithSpace reports whether p is a connected voter with free space.
func (s *successorChooser) isLiveVoterWithSpace(p *peerState) bool {
	return p.responds(s.now, s.cfg) && p.standing == Voter && !p.diskSpace.Full
}
