package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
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

// placeJob puts a delayed job with an id into partition 0 of the topic t, wherever its key leads.
func placeJob(t *testing.T, d *harness.Daemon, key, id string) {
	t.Helper()
	conn, err := harness.DialV2(d.ClientAddr, "")
	harness.Check(t, err)
	defer conn.Close()
	topic, err := conn.Declare("t", 0)
	harness.Check(t, err)
	harness.Check(t, conn.PlaceJob(topic.TopicID, 0, key, id))
}

func TestCLI_GrowthWaitsForAnOrderedBacklogAndKeyedIDs(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared", "--ordered")
	grow := strings.Fields("topics update t --partitions 4 --yes --force")
	file := declarations(t, `"t": {"partitions": 4}`)
	succeed(t, d, "pub t job --key alice")
	wantError(t, d, 4, `the ordered group "w" has unfinished messages (1)`, grow...)
	wantError(t, d, 4, "wait until the group has finished them", "apply", file)
	succeed(t, d, "sub t --group w --count 1")
	succeed(t, d, "topics update t --partitions 2 --yes")

	succeed(t, d, "groups delete w --topic t")
	succeed(t, d, "pub t keyless --id a --dedup 1h --delay 1h")
	succeed(t, d, "pub t keyed --key alice --id b --dedup 1h --delay 1h")
	wantError(t, d, 4, "wait until the last id expires at", grow...)
	succeed(t, d, "cancel t --key alice --id b")
	succeed(t, d, "apply %s", file)
	wantLines(t, succeed(t, d, "topics describe t"), "partitions\t4")
}

func TestCLI_ACompactedTopicWithMessagesGrowsOnlyByForce(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1 --compact")
	succeed(t, d, "topics update t --partitions 2 --yes")
	succeed(t, d, "pub t 1.20 --key apple")
	wantError(t, d, 4, "--force", strings.Fields("topics update t --partitions 3 --yes")...)
	wantError(t, d, 4, "it is compacted", "apply", declarations(t, `"t": {"partitions": 3}`))
	succeed(t, d, "topics update t --partitions 3 --yes --force")
	wantLines(t, succeed(t, d, "topics describe t"), "partitions\t3")
}
