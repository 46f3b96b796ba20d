package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// wouldAcceptRound reports whether the log would accept a peer's round. The log refuses a round that it already has. It
// also refuses a leader's rounds while it cannot acknowledge them, for example because it needs a catch-up.
func (f *follower) wouldAcceptRound(pf *peerFrame) bool {
	epoch, _ := f.repl.log.Ack()
	return (pf.kind == frameFetched || epoch != 0) && !f.repl.log.Has(pf.appendFrame.Point)
}

const (
	// diskFullQuorumWait is how long a follower without disk space waits to hear that the others have committed a
	// round.
	diskFullQuorumWait = 500 * time.Millisecond
	// maxDiskFullQuorumWait replaces diskFullQuorumWait if the others have committed the waiting round but not the
	// later ones. It is long enough to rule out a lost heartbeat.
	maxDiskFullQuorumWait = 5 * time.Second
)

// mustWaitForDiskSpace reports whether the first incoming round, which has messages, must wait for disk space. It also
// tracks how long the leader's commit index has not advanced.
//
// The round waits as long as the other nodes commit without this one. If their commits stop, they may need this node
// for a quorum, for example because all disks filled up at once or the third node is down. The rounds received so far
// are then written despite the lack of space. They fit in the journal, and by then the leader refuses new publishes.
func (f *follower) mustWaitForDiskSpace(pf *peerFrame) bool {
	i, now, committed := pf.appendFrame.Point.Index, f.shard.cfg.Now(), f.repl.log.LeaderCommitted()
	switch {
	case !f.wouldAcceptRound(pf) || !f.shard.space.lacksRoomForPeer(len(pf.payloadData())):
		return false
	case pf.kind == frameFetched:
		return true // keep waiting; another node with disk space can lead instead
	case i <= f.quorumNeedsUpToIndex:
		return false
	case !f.awaitsDiskSpace || committed != f.lastSeenLeaderCommit || committed >= f.highestOfferedIndex:
		// The wait has just begun, or the others are committing without this node: restart the timer.
		f.leaderCommitSeenAt, f.lastSeenLeaderCommit = now, committed
	case now-f.leaderCommitSeenAt >= diskFullQuorumWait && i > committed,
		now-f.leaderCommitSeenAt >= maxDiskFullQuorumWait:
		f.quorumNeedsUpToIndex = max(i, f.highestOfferedIndex)
		f.repl.logger.Debug("disk nearly full; continuing replication because the quorum needs this node",
			logevent.FullDiskNeededForQuorum.Attr(),
			"log", f.shard.id, "from", i, "to", f.quorumNeedsUpToIndex, "committed", committed)
		return false
	}
	return true
}

// maybeHoldForSpace reports whether the round that was just received from a peer must wait for disk space. If so, it
// sets awaitsDiskSpace.
func (f *follower) maybeHoldForSpace(pf *peerFrame) bool {
	if !f.shard.space.nearlyFull() || !f.shard.journal.GatheredMessages() || !f.mustWaitForDiskSpace(pf) {
		return false
	}
	if !f.awaitsDiskSpace {
		f.repl.logger.Warn("disk nearly full; pausing replication until space is freed",
			logevent.FollowerDiskFull.Attr(), "log", f.shard.id, "from", pf.appendFrame.Point)
		f.awaitsDiskSpace = true
	}
	f.repl.log.Doubt() // this log lacks rounds that the others commit
	return true
}
