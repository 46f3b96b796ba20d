package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// lastWithoutLatency is 0.6.0, the last release that does not report the figures of "mortarmq latency".
var lastWithoutLatency = releases[5]

func TestLatency_NamesTheNodesOfAnOlderRelease(t *testing.T) {
	forReleases(t, []*version{lastWithoutLatency}, func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		const tooOld = "runs a release before 0.7.0"
		if r := d.cli(current, "latency --duration 1s"); r.code != 4 || !strings.Contains(r.stderr, tooOld) {
			t.Errorf("without a new node: %+v", r)
		}
		order := d.leaderLast()
		d.restart(order[0], current)
		d.awaitHealthy()
		out := d.cli(current, "latency --duration 1s").output(t)
		for _, old := range order[1:] {
			if !strings.Contains(out, fmt.Sprintf("Missing: node %d %s", old, tooOld)) {
				t.Errorf("node %d is not named:\n%s", old, out)
			}
		}
	})
}

// lastWithoutWaits is 0.7.0, which reports no waits and has a fixed target.
var lastWithoutWaits = releases[6]

func TestLatency_UsesTheFiguresOfNodesWithoutWaits(t *testing.T) {
	forReleases(t, []*version{lastWithoutWaits}, func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		const command = "latency --duration 1s --target 5ms --json"
		d.cli(current, "latency --duration 1s").output(t)
		if r := d.cli(current, command); r.code != 4 || !strings.Contains(r.stderr, "has no --target") {
			t.Errorf("without a new node: %+v", r)
		}
		d.restart(d.leaderLast()[0], current)
		d.awaitHealthy()
		await.Until(t, "all nodes are measured, and waits are not ruled out", func() error {
			out := strings.Join(strings.Fields(d.cli(current, command).output(t)), "")
			if !strings.Contains(out, `"missing":[]`) || !strings.Contains(out, `"waits_complete":false`) {
				return fmt.Errorf("the report is %s", out)
			}
			return nil
		})
	})
}
