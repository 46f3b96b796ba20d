package cli

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestCLI_PurgedMessagesAreGoneForGroupsAndReaders(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, numberedLines(100), "pub", "t", "--key", "old")
	run(t, d, 0, numberedLines(3000), "pub", "t", "--delay", "7d") // more than a group keeps in memory
	run(t, d, 0, "", "pub", "t", "last")
	run(t, d, 0, "", "sub", "t", "--group", "ahead", "--count", "101")
	run(t, d, 0, "", "sub", "t", "--group", "behind", "--count", "10")
	wantError(t, d, 4, "there is no topic", "topics", "purge", "none")
	wantOutput(t, run(t, d, 0, "", "topics", "purge", "t", "--dry-run"), "dry_run\t3101\n")
	wantOutput(t, run(t, d, 0, "", "topics", "purge", "t"), "purged\t3101\n")
	wantOutput(t, run(t, d, 0, "", "topics", "purge", "t"), "purged\t0\n")
	run(t, d, 0, "", "pub", "t", "new") // it shares a segment with the purged messages
	await.Equal(t, "the number of audit events", 2, func() int { return strings.Count(d.Log(), "topic.purge") })
	onlyNew := func(args ...string) {
		t.Helper()
		wantOutput(t, run(t, d, 0, "", append([]string{"sub", "t", "--exit-empty", "--format", `%s %v\n`}, args...)...), "3102 new\n")
		wantOutput(t, run(t, d, 0, "", "find", "t", "--key", "old"), "")
	}
	onlyNew()
	onlyNew("--from", "1h")
	onlyNew("--group", "ahead")
	onlyNew("--group", "fresh")
	d.Kill()
	d = startIn(t, dir)
	onlyNew()
	onlyNew("--group", "behind")
	run(t, d, 0, "", "groups", "reset", "fresh", "--topic", "t", "--to", "earliest")
	onlyNew("--group", "fresh")
}

func TestCLI_ClusterStatusAndPurgeAcrossAFailover(t *testing.T) {
	t.Parallel()
	c := site.Start(t, site.Options{Nodes: 3, Config: site.Config{"shards": 2}})
	all := &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}
	type node struct {
		Node                         int
		Admin, Role, Health, Version string
		Lag                          *int `json:"lag_bytes"`
	}
	status := func(d *harness.Daemon) (nodes []node) {
		t.Helper()
		out := run(t, d, 0, "", "cluster", "status", "--json", "--timeout", "20s")
		if err := json.Unmarshal([]byte(out), &nodes); err != nil || len(nodes) != 3 {
			t.Fatalf("%v: %s", err, out)
		}
		return nodes
	}
	run(t, all, 0, "", "topics", "create", "t", "--partitions", "4")
	run(t, all, 0, numberedLines(200), "pub", "t")
	run(t, all, 0, "", "groups", "create", "g", "--topic", "t")
	run(t, all, 0, "", "topics", "purge", "t")

	leader := c.Leader()
	for i, n := range status(all) {
		if n.Node != i || (n.Role == "leader") != (i == leader) || n.Version == "" || n.Lag == nil {
			t.Errorf("node %d with leader %d: %+v", i, leader, n)
		}
	}
	others := slices.Delete([]int{0, 1, 2}, leader, leader+1)
	if n := status(c.Node(others[0]))[leader]; n.Role != "leader" || n.Health != "connected" {
		t.Errorf("the leader as a follower sees it: %+v", n)
	}

	c.Node(leader).Kill()
	c.Leader(others...)
	if n := status(all)[leader]; n.Health != "unreachable" || n.Admin != c.Node(leader).AdminAddr {
		t.Errorf("the killed node: %+v", n)
	}
	run(t, all, 0, "", "pub", "t", "new")
	wantOutput(t, run(t, all, 0, "", "sub", "t", "--exit-empty"), "new\n")
	wantOutput(t, run(t, all, 0, "", "sub", "t", "--group", "g", "--exit-empty"), "new\n")
}
