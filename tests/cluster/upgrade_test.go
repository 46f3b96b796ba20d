package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// nextVersion are changes that the next version may have: another version of the peer protocol, and of a file's format.
var nextVersion = []harness.Change{
	{File: "engine/cluster/peerwire/frame.go", Old: "NewestVersion = 10", New: "NewestVersion = 11"},
	{File: "wal/internal/format/checkpoint.go", Old: "CheckpointVersion = 1\n", New: "CheckpointVersion = 2\n"},
}

// tests/upgrade has the same restarts from the last release to this version.
func TestRollingRestart_TurnsOnPeerTLSUnderLoadAndLosesNothing(t *testing.T) {
	t.Parallel()
	restartUnderLoad(t, site.Mortard())
}

// Old and new nodes speak the older version of the peer protocol meanwhile, and the new ones read what the old ones
// have written. There is no way back once a file has the newer format: the old version says so, and changes nothing.
func TestSoakRollingUpgrade_ToTheNextVersionLosesNothing(t *testing.T) {
	testsize.Soak(t) // it compiles most of the broker again
	t.Parallel()
	next, err := harness.BuildSuccessor(t.TempDir(), false, nextVersion...)
	if err != nil {
		t.Fatal(err)
	}
	restartUnderLoad(t, next)
}

// restartUnderLoad restarts the nodes one by one with the program next. From the second node on, it also turns on TLS
// between the nodes.
func restartUnderLoad(t *testing.T, next string) {
	r := start(t, nil)
	o := DefaultLoad
	o.Addrs, o.Topic = r.Addrs(), "load"
	l, err := StartLoad(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	last := r.Leader()
	for turn, i := range append(others(last), last) {
		if err := l.AwaitMore(t.Context(), 100); err != nil {
			t.Fatal(err)
		}
		r.Stop(i)
		r.Nodes[i].Binary, r.Nodes[i].Config["peer_tls"] = next, turn > 0
		r.Launch(i)
		r.AwaitHealthy()
	}
	if err := l.AwaitMore(t.Context(), 100); err != nil {
		t.Fatal(err)
	}
	if log := r.Node(last).Log(); !strings.Contains(log, "tls=true") || strings.Contains(log, "tls=false") {
		t.Errorf("node %d, which was the last, is connected without TLS:\n%s", last, log)
	}
	if next != site.Mortard() {
		first := others(last)[0]
		for _, version := range []string{"version=10", "version=11"} {
			if !logged(t, r, first, "peer connected", version) {
				t.Errorf("node %d, which was the first, has never spoken the peer protocol's %s", first, version)
			}
		}
		r.goBack(first, next)
	}
	if err := l.Finish(t.Context(), NothingLeft(t.Context(), r.Nodes, o.Topic)); err != nil {
		t.Fatal(err)
	}
	if err := r.Crashed(); err != nil {
		t.Error(err)
	}
}

// goBack installs the older version on a node, which must refuse to start, and then the newer one again.
func (r *rig) goBack(i int, next string) {
	r.t.Helper()
	r.Stop(i) // which writes the partitions' checkpoints
	newer, err := filepath.Glob(filepath.Join(r.Nodes[i].DataDir, "topics", "*", "*", "checkpoint.mqc"))
	if err != nil || len(newer) == 0 {
		r.t.Fatalf("node %d has no checkpoints: %v", i, err)
	}
	r.Nodes[i].Binary = site.Mortard()
	r.Launch(i)
	if err := r.Node(i).AwaitExit(await.Limit); err != nil {
		r.t.Fatalf("the older version on the newer one's data: %v", err)
	}
	if log := r.Node(i).Log(); !strings.Contains(log, "checkpoint.mqc has format version 2, but this release reads versions up to 1") {
		r.t.Errorf("the older version doesn't say which file is too new for it:\n%s", log)
	}
	r.Nodes[i].Binary = next
	r.Launch(i)
	r.AwaitHealthy()
}

// logged tells whether a line of a node's log, of all its lives, has all of the parts.
func logged(t *testing.T, r *rig, i int, parts ...string) bool {
	t.Helper()
	text, err := os.ReadFile(r.Nodes[i].DataDir + ".log")
	if err != nil {
		t.Fatal(err)
	}
lines:
	for line := range strings.Lines(string(text)) {
		for _, part := range parts {
			if !strings.Contains(line, part) {
				continue lines
			}
		}
		return true
	}
	return false
}
