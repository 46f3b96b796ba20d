package upgrade

import (
	"errors"
	"os"
	"regexp"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// Each version leads the other's nodes, and then takes over the state that the other wrote as the leader.
func TestMixedCluster_KeepsEveryKindOfStateWhenTheLeaderChanges(t *testing.T) {
	forReleases(t, selected(releases), func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		order := d.leaderLast()
		upgraded, released := order[0], order[2]
		d.restart(upgraded, current)
		d.awaitPeerClocks()
		d.lead(released)
		before := writeDataset(d, "before")

		d.lead(upgraded)
		after := writeDataset(d, "after")
		before.verify()

		d.Node(upgraded).Kill()
		d.AwaitHealthy(order[1:]...)
		after.verify()
		d.launch(upgraded, current)
		d.awaitHealthy()
		d.wantNoRejectedFrames()
	})
}

// maxForcedElections bounds the elections that lead holds for one node.
const maxForcedElections = 20

// lead makes a node the leader. A transfer is refused while its target is catching up. The oldest release has no
// transfer, so elections are repeated until the node wins one.
func (d *deployment) lead(i int) {
	d.t.Helper()
	for elections := 0; d.Nodes[d.Leader()].Binary == oldest.mortard; elections++ {
		if d.Leader() == i {
			return
		}
		if elections == maxForcedElections {
			d.t.Fatalf("node %d won none of %d elections", i, elections)
		}
		d.forceElection(i)
	}
	await.Until(d.t, "the node leads", func() error {
		if r := d.cli(current, "leader transfer "+strconv.Itoa(i)); r.code != 0 {
			return errors.New(r.stderr)
		}
		return nil
	})
	d.awaitHealthy()
}

// forceElection replaces the leader with one of its followers. The favorite usually wins: after its restart it supports
// nobody for a lease, and it then campaigns while the other follower is backing off. Making the other one miss a write
// would not exclude it, because a winner fetches what it lacks.
func (d *deployment) forceElection(favorite int) {
	d.t.Helper()
	leader := d.Leader()
	third := 0 + 1 + 2 - favorite - leader
	d.Stop(favorite)
	d.Stop(leader)
	d.Launch(favorite)
	d.AwaitHealthy(favorite, third)
	d.Launch(leader)
	d.awaitHealthy()
}

var rejectedFrame = regexp.MustCompile(`event=peer\.disconnected .* error=.*(frame|lane|bytes).*`)

// wantNoRejectedFrames fails if a node has ever closed a peer connection because of what it received. The nodes connect
// again at once, so nothing else may show it.
func (d *deployment) wantNoRejectedFrames() {
	d.t.Helper()
	for i := range d.Nodes {
		if line := rejectedFrame.FindString(d.wholeLog(i)); line != "" {
			d.t.Errorf("node %d rejected a peer's frame: %s", i, line)
		}
	}
}

// wholeLog returns what node i has logged in all its lives.
func (d *deployment) wholeLog(i int) string {
	d.t.Helper()
	text, err := os.ReadFile(d.Nodes[i].DataDir + ".log")
	check(d.t, err)
	return string(text)
}
