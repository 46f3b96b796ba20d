package cli

import (
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// redriveLastMessage fills the topic t with "good" and "bad", and a copy of "bad" for the group w.
func redriveLastMessage(t *testing.T, d *harness.Daemon) {
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "w", "--topic", "t", "--max-attempts", "1")
	run(t, d, 0, "", "pub", "t", "--key", "k", "good", "bad")
	run(t, d, 0, "", worker(`[ $(cat) = good ]`, "--exit-empty")...)
	waitDLQ(t, d, "t", "w", 1)
	wantOutput(t, run(t, d, 0, "", "dlq", "redrive", "w", "--only-this-group"), "1\t0\t0\n")
}

func wantNoCopy(t *testing.T, d *harness.Daemon, flags ...string) {
	t.Helper()
	read := func(args ...string) string { return run(t, d, 0, "", append(args, flags...)...) }
	wantOutput(t, read("sub", "t", "--exit-empty"), "good\nbad\n")
	wantOutput(t, read("sub", "t", "--exit-empty", "--last", "2"), "good\nbad\n")
	wantOutput(t, read("sub", "t", "--exit-empty", "--from", "3"), "")
	wantCount(t, read("sub", "t", "--exit-empty", "--json"), "\n", 2)
	wantCount(t, read("find", "t", "--key", "k", "--json"), `"sequence"`, 2)
}

func TestGroupCopies_ReadersSkipThemOnTheLeaderAndOnAFollower(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: harness.ClusterSize})
	f.AwaitFeatures()
	leader := f.Leader()
	redriveLastMessage(t, f.Node(leader))
	wantNoCopy(t, f.Node(leader), "--read-from", "leader")
	wantNoCopy(t, f.Node((leader+1)%harness.ClusterSize), "--read-from", "follower")
}

func TestGroupCopies_ABackupKeepsThemForTheirGroup(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{})
	f.AwaitFeatures()
	redriveLastMessage(t, f.Broker())
	backup := filepath.Join(t.TempDir(), "backup")
	run(t, f.Broker(), 0, "", "backup", backup)
	f.Stop(0)
	f.Nodes[0].DataDir = filepath.Join(t.TempDir(), "data")
	harness.Run(t, site.Program(t, "mortarmq"), "restore", backup, "--data-dir", f.Nodes[0].DataDir)
	f.Restart(0)
	wantNoCopy(t, f.Broker())
	wantOutput(t, run(t, f.Broker(), 0, "", "sub", "t", "--group", "w", "--exit-empty"), "bad\n")
}
