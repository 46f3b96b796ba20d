package compat

import (
	"fmt"
	"strings"
	"testing"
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
