package cli

import (
	"strings"
	"testing"
)

func TestCLI_PurgeOfOnePartitionKeepsTheRest(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "2")
	run(t, d, 0, "a\nb\nc\nd\n", "pub", "t", "--partition", "0")
	run(t, d, 0, "", "pub", "t", "--partition", "1", "other")
	run(t, d, 0, "", "groups", "create", "g", "--topic", "t")
	purge := func(flags string) []string { return strings.Fields("topics purge t " + flags) }
	wantError(t, d, 2, "needs --partition", purge("--before 3")...)
	wantError(t, d, 4, "beyond its end", purge("--partition 0 --before 6")...)
	wantError(t, d, 4, "partitions 0 to 1", purge("--partition 2")...)
	wantOutput(t, run(t, d, 0, "", purge("--partition 0 --before 3 --dry-run")...), "dry_run\t2\n")
	wantOutput(t, run(t, d, 0, "", purge("--partition 0 --before 3")...), "purged\t2\n")
	wantOutput(t, run(t, d, 0, "", purge("--partition 0 --before 2")...), "purged\t0\n")
	wantOutput(t, run(t, d, 0, "", purge("--partition 1")...), "purged\t1\n")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--exit-empty"), "c\nd\n")
	d.Kill()
	d = startIn(t, dir)
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--exit-empty", "--group", "g"), "c\nd\n")
}

func TestCLI_AddedPartitionsAreReadByEarlierGroups(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "2")
	run(t, d, 0, "", "groups", "create", "g", "--topic", "t", "--from", "latest")
	update := func(flags string) []string { return strings.Fields("topics update t " + flags) }
	wantError(t, d, 2, "needs --yes", update("--partitions 4")...)
	wantError(t, d, 2, "needs --partitions", update("--force")...)
	wantError(t, d, 4, "cannot be removed", update("--partitions 1 --yes")...)
	wantError(t, d, 4, "there is no topic", "topics", "update", "none", "--partitions", "4", "--yes")
	for range 2 {
		run(t, d, 0, "", update("--partitions 4 --yes")...)
	}
	awaitLog(t, d, "topic.grow")
	if log := d.Log(); strings.Count(log, "topic.grow") != 1 {
		t.Errorf("want one audit event:\n%s", log)
	}
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "2") // as a deployment script would
	run(t, d, 0, "", "pub", "t", "--partition", "3", "new")
	d.Kill()
	d = startIn(t, dir)
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--exit-empty", "--group", "g"), "new\n")
}
