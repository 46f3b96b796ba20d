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
	// maxObservationGap is the longest time between two observations of a process that was not paused.
	maxObservationGap = maxLeaderWriteAge / 2
)

// stallDetector tells a leader's stalled disk from faults that another leader would have too.
type stallDetector struct {
	observedAt        time.Duration
	resumedAt         time.Duration // when the process last resumed after a pause
	followersLagUntil time.Duration
}

// ObserveWrite takes the age of this node's oldest unfinished journal write, or 0 if there is none. It reports whether
// the host should add StalledDisk to the reasons of SetUnfitness. The host calls it at least every 200 ms, after it has
// reported the logs' progress.
func (n *Node) ObserveWrite(now, age time.Duration) (stalled bool) {
	n.advanceClock(now)
	age = n.stallDetector.discountPause(n.now, age)
	if n.role != leader || len(n.peers) == 0 || mutant.Is("stalled-leader-stays") {
		return false
	}
	keepUp := n.stallDetector.observeFollowers(n.now, n.peers, &n.cfg)
	return age > maxLeaderWriteAge && (keepUp || mutant.Is("stall-ignores-followers"))
}

// discountPause returns the part of a write's age that has passed since the process was last paused. A write may have
// finished unnoticed during a pause.
func (d *stallDetector) discountPause(now, age time.Duration) time.Duration {
	if now-d.observedAt > maxObservationGap && !mutant.Is("pause-counts-as-stall") {
		d.resumedAt = now
	}
	d.observedAt = now
	return min(age, now-d.resumedAt)
}

// observeFollowers notes any lag, and reports whether all followers are live voters whose disks keep up.
func (d *stallDetector) observeFollowers(now time.Duration, peers []peerState, cfg *Config) bool {
	live := true
	for i := range peers {
		p := &peers[i]
		if p.lagsLongerThan(now, maxFollowerFlushLag) {
			d.followersLagUntil = now + followerLagWindow
		}
		live = live && p.standing == Voter && p.keepsUp(now, cfg)
	}
	return live && now >= d.followersLagUntil
}
