package upgrade

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// lastWithoutStatedLease is 0.8.0, the last release that does not tell its peers its lease_ms.
var lastWithoutStatedLease = releases[7]

// The leader relies on its own lease whatever its followers have, so they must wait that long before they replace it.
func TestLeaderLease_AShorterOneWaitsForAnOlderLeaderAndRollsBack(t *testing.T) {
	const lease = 3 * time.Second
	forReleases(t, []*version{lastWithoutStatedLease}, func(t *testing.T, release *version) {
		d := release.prepare(t, threeNodes)
		for _, n := range d.Nodes {
			n.Config["lease_ms"] = lease.Milliseconds()
		}
		d.startAll(release)
		load := startShardLoad(d, threeNodes.shards, 400*time.Millisecond)
		order := d.leaderLast()
		followers, old := order[:2], order[2]
		for _, i := range followers {
			d.restart(i, current)
			_, err := os.Stat(filepath.Join(d.Nodes[i].DataDir, "lease-3000ms"))
			check(t, err)
		}
		// The older release must not mind the record of the lease.
		d.Stop(followers[0])
		execute(t, nil, "", release.mortarmq, "dump", "--check", d.Nodes[followers[0]].DataDir).output(t)
		d.launch(followers[0], release)
		d.awaitHealthy()
		d.restart(followers[0], current)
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
