package upgrade

import (
	"syscall"
	"testing"
	"time"
)

// The leader relies on its own lease whatever its followers have, so they must wait that long before they replace it.
func TestLeaderLease_AShorterOneWaitsForALeaderOfTheRelease(t *testing.T) {
	const lease = 3 * time.Second
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.prepare(t, threeNodes)
		for _, n := range d.Nodes {
			n.Config["lease_ms"] = lease.Milliseconds()
		}
		d.startAll(release)
		load := startShardLoad(d, threeNodes.shards, 400*time.Millisecond)
		order := d.leaderLast()
		followers, old := order[:2], order[2]
		for _, i := range followers {
			d.Nodes[i].Config["lease_ms"] = 200
			d.restart(i, current)
		}
		if d.leader() != old {
			d.lead(old)
		}
		load.awaitProgress() // so its lease is fresh

		frozenAt := time.Now()
		check(t, d.Node(old).Signal(syscall.SIGSTOP))
		d.Leader(followers...)
		if took := time.Since(frozenAt); took < lease/2 {
			t.Errorf("another node leads after %v, while the older one relies on a lease of %v", took, lease)
		}
		check(t, d.Node(old).Signal(syscall.SIGCONT))
		d.awaitHealthy()
		load.awaitProgress()
		load.finish()
		d.wantNoRejectedFrames()
	})
}
