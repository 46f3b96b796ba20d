package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

var (
	// lastUnsupported is the newest release whose nodes and brokers are refused.
	lastUnsupported = releases[slices.Index(releases, supported[0])-1]
	// lastUnsupportedSample is the newest such release that CI builds.
	lastUnsupportedSample = samples()[slices.Index(samples(), supported[0])-1]
)

func TestUnsupportedPeers_AreRefusedWithAdviceThatWorks(t *testing.T) {
	refusePeers(t, lastUnsupportedSample)
}

func TestSoakUnsupportedPeers_OfTheLastSuchReleaseAreRefused(t *testing.T) {
	testsize.Soak(t)
	refusePeers(t, lastUnsupported)
}

// The lower id dials, so node 1 is dialed by one old node and dials the other.
func refusePeers(t *testing.T, list ...*version) {
	const upgraded, advice = 1, "upgrade every node to 0.9.0 first, or stop all nodes"
	forReleases(t, list, func(t *testing.T, release *version) {
		supported[0].needPrograms(t)
		d := release.deploy(t, threeNodes, release)
		d.cli(release, "topics create orders --partitions 1").output(t)
		d.cli(release, "pub orders before").output(t)
		d.Stop(upgraded)
		d.launch(upgraded, current)
		for _, old := range []int{0, 2} {
			d.awaitRefusal(upgraded, old, advice)
			await.True(t, "the old node logs the advice", func() bool { return strings.Contains(d.wholeLog(old), advice) })
		}
		d.cli(release, "pub orders meanwhile").output(t)

		d.restart(upgraded, release)
		d.rollTo(supported[0])
		d.restart(upgraded, current)
		// A healthy node reports a peer that is too old as well.
		d.Stop(0)
		if release.level < supported[0].level { // it cannot open the upgraded data
			check(t, os.RemoveAll(d.Nodes[0].DataDir))
		}
		d.launch(0, release)
		d.awaitRefusal(upgraded, 0, advice)
		d.restart(0, current)
		d.restart(2, current)
		d.tools = current
		shell{}.want(d, "sub orders --exit-empty", "before\nmeanwhile\n")
	})
}

// awaitRefusal waits until a node's log and health report say that a peer is too old.
func (d *deployment) awaitRefusal(node, old int, advice string) {
	d.t.Helper()
	refusal := fmt.Sprintf("node %d runs a release older than 0.9.0 and is refused: %s", old, advice)
	d.Await(node, "refusing its peer", func(_ bool, state string) bool { return strings.Contains(state, refusal) })
	event := fmt.Sprint("event=peer.too_old peer=", old)
	await.True(d.t, "the node logs "+event, func() bool { return strings.Contains(d.Node(node).Log(), event) })
}

// rollTo restarts one node after the other as version v.
func (d *deployment) rollTo(v *version) {
	d.t.Helper()
	for _, i := range d.leaderLast() {
		d.restart(i, v)
	}
}

// An operator who has never finalized comes to a supported release with the level of the first.
func TestRollingUpgrade_FromTheFirstFeatureLevelLosesNothingUnderLoad(t *testing.T) {
	forReleases(t, releases[:1], func(t *testing.T, release *version) {
		supported[0].needPrograms(t)
		d := release.deploy(t, threeNodes, release)
		ds := writeDataset(d, "before")
		d.stopAll()
		d.startAll(supported[0])
		d.awaitLevel(release.level)
		l := startLoad(d, supported[0])
		for _, i := range d.leaderLast() {
			d.restart(i, current)
			l.awaitProgress()
		}
		d.awaitLevel(supported[0].level)

		// The migration leaves the rollback to a supported release possible.
		d.rollTo(supported[0])
		l.awaitProgress()
		l.finish()
		d.tools = supported[0]
		ds.verify()
		d.wantNoRejectedFrames()
	})
}

func TestUnsupportedBrokers_AreRefusedWithAdvice(t *testing.T) {
	refuseBrokers(t, releases[0], lastUnsupportedSample)
}

func TestSoakUnsupportedBrokers_OfTheLastSuchReleaseAreRefused(t *testing.T) {
	testsize.Soak(t)
	refuseBrokers(t, lastUnsupported)
}

// A standalone broker of 0.7.0 or 0.8.0 speaks the client protocol of 0.9.0, so no client can tell that it is older.
func refuseBrokers(t *testing.T, list ...*version) {
	const advice = "older than 0.9.0: upgrade the brokers first"
	forReleases(t, list, func(t *testing.T, release *version) {
		top := standalone
		if release != releases[0] {
			top = threeNodes
		}
		d := release.deploy(t, top, release)
		_, err := client.Dial(bounded(t), d.Addrs(), client.WithLogger(nil))
		if !errors.Is(err, client.ErrBrokerTooOld) || !strings.Contains(err.Error(), advice) {
			t.Errorf("the Go client: got %v, want ErrBrokerTooOld with the advice", err)
		}
		if r := d.cli(current, "topics create orders"); r.code != 4 || !strings.Contains(r.stderr, advice) {
			t.Errorf("the command line: got %+v, want exit code 4 and the advice", r)
		}
		node, err := exec.LookPath("node")
		if err != nil {
			t.Skip("Node.js is not installed, so the JavaScript client is not checked")
		}
		r := execute(t, nil, "", node, "testdata/publish.mjs", current.jsClient(t),
			"ws://"+d.Nodes[d.leader()].WebSocketAddr, "orders")
		if r.code == 0 || !strings.Contains(r.stderr, advice) {
			t.Errorf("the JavaScript client: got %+v, want a failure with the advice", r)
		}
	})
}
