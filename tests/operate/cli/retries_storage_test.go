package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// failUnlessOK is a job that succeeds for the value "ok", and otherwise waits two hours for its retry.
const failUnlessOK = `[ "$(cat)" = ok ] || { echo "retry-after: 2h" >&2; exit 75; }`

// intervention returns "groups VERB" for a message in partition 0 of the topic t and the group w.
func intervention(verb, sequence string) []string {
	return []string{"groups", verb, "w", "--topic", "t", "--partition", "0", "--sequence", sequence}
}

// Compaction checks only every 10 s. TestGroups_RetryAndDeadLetterFreeStuckKeys has a message that a purge has removed.
func TestSoakGroups_CompactionKeepsAMessageThatWaitsForItsRetry(t *testing.T) {
	testsize.Soak(t)
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1", "--compact", "--compact-max-lag", "1s")
	run(t, d, 0, "", "groups", "create", "w", "--topic", "t", "--shared")
	for _, batch := range []string{"a:ok\na:ok\n", "b:superseded\nb:ok\n"} { // a pass does not end within a batch
		run(t, d, 0, batch, "pub", "t", "--key-separator", ":")
	}
	run(t, d, 0, "", worker(failUnlessOK, "--count", "3")...)
	await.True(t, "compaction has removed only the first message", func() bool {
		return run(t, d, 0, "", "sub", "t", "--exit-empty") == "ok\nsuperseded\nok\n"
	})
	for _, verb := range []string{"retry", "dead-letter"} {
		wantError(t, d, 4, "the message is finished", intervention(verb, "1")...)
	}
	wantOutput(t, run(t, d, 0, "", intervention("dead-letter", "3")...), "dead_lettered\t1\t0\n")
	awaitOutput(t, d, "superseded", "dlq", "show", "w", "1")
}

func TestGroups_RetryAndDeadLetterLoseNothingOnAFullOrHungDisk(t *testing.T) {
	t.Parallel()
	disk := sickdisk.Mount(t, 1<<30)
	f := site.Prepare(t, site.Options{})
	n := f.Nodes[0]
	n.LogPath, n.DataDir = n.DataDir+".log", filepath.Join(disk.Dir(), n.Name)
	d := f.Start().Broker()
	defer func() { harness.Check(t, disk.Heal()) }() // or the broker could not be killed
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "w", "--topic", "t", "--shared")
	run(t, d, 0, "hung\nretried\nfull\nok\n", "pub", "t")
	run(t, d, 0, "", worker(failUnlessOK, "--count", "1")...)

	harness.Check(t, disk.Hang())
	await.True(t, "a timeout says that the change may apply", func() bool { // a busy machine can time out sooner
		_, stderr := runBoth(t, d, exitUnreachable, "", append(intervention("retry", "1"), "--timeout=2s")...)
		return strings.Contains(stderr, "may still take effect")
	})
	harness.Check(t, disk.Heal())

	harness.Check(t, disk.Fill(0))
	f.Await(0, "full", func(_ bool, state string) bool { return strings.Contains(state, "full") })
	wantOutput(t, run(t, d, 0, "", intervention("retry", "2")...), "retried\t1\t0\n")
	wantError(t, d, 4, "the decision is stored", intervention("dead-letter", "3")...)
	wantError(t, d, 4, "already being dead-lettered", intervention("dead-letter", "3")...)
	harness.Check(t, disk.Heal())
	wantCount(t, awaitOutput(t, d, "\t3\trejected\t", "dlq", "list", "w"), "\n", 1)
	wantOutput(t, run(t, d, 0, "", intervention("retry", "1")...), "retried\t1\t0\n")
	wantCount(t, run(t, d, 0, "", worker("cat; echo", "--count", "2")...), "\n", 2)
}
