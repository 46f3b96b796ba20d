package smoke

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/faults/crash"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func numberedLines(from, to int) string {
	var text strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&text, "line %d %s\n", i, strings.Repeat("é", i%50))
	}
	return text.String()
}

func TestStandalone_KillsUnderLoadLoseNothing(t *testing.T) {
	t.Parallel()
	target := crash.NewDaemonTarget(site.Mortard(), filepath.Join(t.TempDir(), "data"), nil)
	t.Cleanup(target.Kill)
	s := crash.DefaultScenario(11)
	s.Batches, s.Rounds, s.StopOneIn, s.Logf = true, 4, 0, t.Logf
	s.LoadMin, s.LoadMax = 500*time.Millisecond, time.Second // long enough beside the compiler and the other tests
	harness.Check(t, s.Run(t.Context(), target))
}

func TestCluster_TheLeadersDeathUnderLoadLosesNothing(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: harness.ClusterSize})
	o := cluster.DefaultLoad
	o.Addrs, o.Topic = f.Addrs(), "load"
	load, err := cluster.StartLoad(t.Context(), o)
	harness.Check(t, err)
	harness.Check(t, load.AwaitMore(t.Context(), 500))

	leader := f.Leader()
	f.Kill(leader)
	harness.Check(t, load.AwaitMore(t.Context(), 500))
	f.Launch(leader)
	f.AwaitHealthy()
	harness.Check(t, load.Finish(t.Context(), cluster.NothingLeft(t.Context(), f.Nodes, o.Topic)))
}

func TestBackup_HasTheMessagesAndPositionsThatSurvivedAKill(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{})
	c := newTerminal(t, f)
	c.run("", "topics", "create", "lines", "--partitions", "1")
	c.run(numberedLines(0, 20_000), "pub", "lines")
	c.expect(numberedLines(0, 5000), "sub", "lines", "--group", "g", "--count", "5000")
	f.Restart()
	c.expect(numberedLines(5000, 10_000), "sub", "lines", "--group", "g", "--count", "5000")

	backup, restored := t.TempDir(), site.Prepare(t, site.Options{})
	c.run("", "backup", backup)
	harness.Run(t, site.Program(t, "mortarmq"), "restore", backup, "--data-dir", restored.Nodes[0].DataDir)
	c = newTerminal(t, restored.Start())
	c.expect(numberedLines(10_000, 20_000), "sub", "lines", "--group", "g", "--exit-empty")
}
