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
	forReleases(t, supported, func(t *testing.T, release *version) {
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

// lead makes a node the leader. A transfer is refused while its target is catching up.
func (d *deployment) lead(i int) {
	d.t.Helper()
	await.Until(d.t, "the node leads", func() error {
		if r := d.cli(current, "leader transfer "+strconv.Itoa(i)); r.code != 0 {
			return errors.New(r.stderr)
		}
		return nil
	})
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
