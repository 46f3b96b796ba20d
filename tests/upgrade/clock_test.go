package upgrade

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// A version that forgot a step would remove messages early by that much. Each version rewrites the file from its
// memory, so the step stays only if it was read.
func TestClock_KeepsItsStepsThroughUpgradeAndRollback(t *testing.T) {
	const longStop = 72 * time.Hour
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, standalone, release)
		d.stopAll()
		d.simulateStop(longStop)
		var previous time.Time
		for _, v := range []*version{release, current, release} {
			d.startAll(v)
			d.stopAll()
			stored, stepped := d.readClockFile()
			if !stored.After(previous) {
				t.Fatalf("%s stored the time %v, after %v", v.name, stored, previous)
			}
			if stepped.Round(time.Hour) != longStop {
				t.Fatalf("%s stored steps of %v, want %v", v.name, stepped, longStop)
			}
			previous = stored
		}
	})
}

func (d *deployment) clockFile() string { return filepath.Join(d.Nodes[0].DataDir, "clock.json") }

// simulateStop makes a stopped standalone broker conclude from its journal's files that it has been down this long.
func (d *deployment) simulateStop(length time.Duration) {
	check(d.t, os.Remove(d.clockFile()))
	journal, err := filepath.Glob(filepath.Join(d.Nodes[0].DataDir, "journal/*/*"))
	check(d.t, err)
	for _, path := range journal {
		check(d.t, os.Chtimes(path, time.Time{}, time.Now().Add(-length)))
	}
}

// readClockFile returns the stored time and the sum of its steps. It spells out the released format, because the
// working tree's decoder would follow a change.
func (d *deployment) readClockFile() (stored time.Time, stepped time.Duration) {
	var file struct {
		Clock struct {
			Time  int64 `json:"time_ns"`
			Steps []struct {
				Size time.Duration `json:"size_ns"`
			} `json:"steps"`
		} `json:"clock"`
	}
	text, err := os.ReadFile(d.clockFile())
	check(d.t, err)
	check(d.t, json.Unmarshal(text, &file))
	for _, step := range file.Clock.Steps {
		stepped += step.Size
	}
	return time.Unix(0, file.Clock.Time), stepped
}

// awaitPeerClocks waits until every node has measured the clocks of all others.
func (d *deployment) awaitPeerClocks() {
	for i := range d.Nodes {
		await.Equal(d.t, "the node has its peers' clocks", len(d.Nodes)-1, func() int {
			var metrics strings.Builder
			check(d.t, d.Node(i).Fetch("/metrics", &metrics))
			return strings.Count(metrics.String(), "\nmortarmq_peer_clock_offset_seconds{")
		})
	}
}
