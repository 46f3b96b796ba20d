package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// GOMAXPROCS stands in for the hosts' cores. The small sizes keep memory and disk from limiting the default.
func TestShards_ANewClusterFollowsTheCoresOfItsLowestNode(t *testing.T) {
	t.Parallel()
	cores := [harness.ClusterSize]int{16, 2, 24}
	r := prepare(t, site.Options{Config: site.Config{
		"shards": 0, "memory_bytes": 128 << 20, "journal_max_files": 4, "event_loops": 1,
	}})
	for i, n := range r.Nodes {
		n.Env = []string{fmt.Sprint("GOMAXPROCS=", cores[i])}
	}
	r.Start()
	expectTwo := func(when string) {
		t.Helper()
		r.AwaitHealthy()
		for node := range cores {
			if got := resource(t, r.Node(node), "shards"); got != 2 {
				t.Fatalf("%s: node %d has %d shards, want 2", when, node, got)
			}
		}
	}
	conflict := func(node int) bool { return strings.Contains(r.Node(node).Log(), "event=cluster.shards_differ") }
	expectTwo("after forming")
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "before", 10, 100)

	r.Stop(0)
	if err := os.RemoveAll(r.Nodes[0].DataDir); err != nil {
		t.Fatal(err)
	}
	r.Nodes[0].Env = []string{"GOMAXPROCS=32"}
	r.Launch(0)
	expectTwo("after replacing the lowest node")
	if conflict(0) || conflict(1) || conflict(2) {
		t.Error("different hardware was reported as a conflict")
	}

	r.Stop(1)
	r.Nodes[1].Config["shards"] = 3
	r.Launch(1)
	expectTwo("after a restart with another setting")
	if !conflict(1) {
		t.Errorf("the setting was ignored silently:\n%s", r.Node(1).Log())
	}
	r.publish(c, "t", "after", 10, 100)
}
