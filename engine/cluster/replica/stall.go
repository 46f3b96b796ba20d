package replica

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

const (
	// maxLeaderWriteAge is how long a leader's write may take while its followers' disks keep up.
	maxLeaderWriteAge = 500 * time.Millisecond
	// A follower's disk keeps up if no round has waited for it longer than maxFollowerFlushLag during the last
	// followerLagWindow. The lower limit and the window keep a follower that is as slow as the leader from qualifying
	// just because it finished first.
	maxFollowerFlushLag = maxLeaderWriteAge / 2
	followerLagWindow   = 2 * time.Second
)

// ObserveWrite takes the age of this node's oldest unfinished journal write without pauses of the process, or 0 if
// there is none. It reports whether the host should add StalledDisk to the reasons of SetUnfitness. The host calls it
// at least every 200 ms, after it has reported the logs' progress.
func (n *Node) ObserveWrite(now, age time.Duration) (stalled bool) {
	n.advanceClock(now)
	if n.role != leader || len(n.peers) == 0 || mutant.Is("stalled-leader-stays") {
		return false
	}
	// A fault that the followers have too is no reason to hand over.
	live := true
	for i := range n.peers {
		p := &n.peers[i]
		if p.lagsLongerThan(n.now, maxFollowerFlushLag) {
			n.followersLagUntil = n.now + followerLagWindow
		}
		live = live && p.standing == Voter && p.keepsUp(n.now, &n.cfg)
	}
	keepUp := live && n.now >= n.followersLagUntil
	return age > maxLeaderWriteAge && (keepUp || mutant.Is("stall-ignores-followers"))
}
