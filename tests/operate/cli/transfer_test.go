package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestCLI_LeaderTransfer(t *testing.T) {
	t.Parallel()
	wantError(t, start(t), 4, "standalone broker", "leader", "transfer", "0")

	c := site.Start(t, site.Options{Nodes: 3})
	c.AwaitFeatures()
	node := (c.Leader() + 1) % harness.ClusterSize
	out := c.Transfer(node)
	if !strings.HasPrefix(out, strconv.Itoa(node)+"\t") || !strings.HasSuffix(out, "\ttrue\n") {
		t.Errorf("a transfer to node %d prints %q", node, out)
	}
}

func TestCLI_AJobKeepsItsKeyWhenTheLeaderStops(t *testing.T) {
	t.Parallel()
	c := site.Start(t, site.Options{Nodes: 3, Config: site.Config{"delivery_lease_ms": 3_600_000}})
	c.AwaitFeatures()
	all, dir := &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}, t.TempDir()
	run(t, all, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, all, 0, "", "pub", "t", "first", "second", "--key", "alice")
	wait, release := waitFile(t)
	started := filepath.Join(dir, "started")
	script := fmt.Sprintf(`job=$(cat); echo $job >>%q; [ $job != first ] || %s`, started, wait)
	args := worker(script, "--shared", "--ordered", "--concurrency", "3", "--server", c.Addrs(), noDeadline)
	p, err := site.StartProcess(exec.Command(site.Program(t, "mortarmq"), args...), filepath.Join(dir, "worker"))
	harness.Check(t, err)
	p.EndWith(t)
	awaitStart := func(job string) (jobs []string) {
		await.True(t, job+" starts", func() bool {
			text, _ := os.ReadFile(started) // it is missing until the first job starts
			jobs = strings.Fields(string(text))
			return slices.Contains(jobs, job)
		})
		return jobs
	}
	awaitStart("first")

	c.AwaitHealthy()
	leader := c.Leader()
	c.Stop(leader)
	run(t, all, 0, "", "pub", "t", "other", "--key", "bob")
	awaitStart("other") // a repeat of the first job would have been delivered before it
	release()
	if got, want := awaitStart("second"), []string{"first", "other", "second"}; !slices.Equal(got, want) {
		t.Errorf("the jobs %q started, want %q", got, want)
	}
	if log := c.Node(leader).Log(); !strings.Contains(log, "event=cluster.leader_transfer") {
		t.Errorf("the leader stopped without a transfer:\n%s", log)
	}
}
