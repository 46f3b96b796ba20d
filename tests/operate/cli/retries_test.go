package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestGroups_RetryAndDeadLetterFreeStuckKeys(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared", "--ordered")
	command := func(line string) []string { return strings.Fields("groups " + line + " w --topic t") }
	run(t, d, 0, "a:a1\nb:b1\na:a2\nb:b2\nc:c1\n", "pub", "t", "--key-separator", ":")
	const fails = `job=$(cat); [ $job = c1 ] || { echo "rate limited" >&2; echo "retry-after: 2h" >&2; exit 75; }`
	run(t, d, 0, "", worker(fails, "--count", "1")...)
	listed := awaitOutput(t, d, "0\t2\t1\tnack\t", command("retries")...)
	if strings.Count(listed, "\ttrue\t") != 2 || strings.Count(listed, "rate limited") != 2 {
		t.Errorf("both messages block their keys and have an error, but the list is %q", listed)
	}

	wantError(t, d, 2, "or --all", command("retry")...)
	wantError(t, d, 2, "needs --partition", command("retry --sequence 1")...)
	wantError(t, d, 2, "one message only", command("dead-letter --all --force")...)
	wantError(t, d, 4, `topic "t" has no partition 9: its partitions are 0 to 0`, command("retry --all -p 9")...)
	wantError(t, d, 4, "an earlier one of its key", command("dead-letter --partition 0 --sequence 3")...)
	wantOutput(t, run(t, d, 0, "", command("dead-letter --all --dry-run")...), "dry_run\t2\t0\n")

	wantOutput(t, run(t, d, 0, "", command("dead-letter --partition 0 --sequence 2")...), "dead_lettered\t1\t0\n")
	wantOutput(t, run(t, d, 0, "", worker("cat; echo", "--count", "1")...), "b2\n")
	wantOutput(t, run(t, d, 0, "", command("retry --all")...), "retried\t1\t0\n")
	wantOutput(t, run(t, d, 0, "", worker("cat; echo", "--count", "2")...), "a1\na2\n")
	wantOutput(t, run(t, d, 0, "", command("retries")...), "")
	awaitOutput(t, d, "rate limited", "dlq", "show", "w", "1")

	run(t, d, 0, "d:d1\nc:c1\n", "pub", "t", "--key-separator", ":")
	run(t, d, 0, "", worker(fails, "--count", "1")...)
	awaitOutput(t, d, "0\t6\t1\tnack\t", command("retries")...)
	run(t, d, 0, "", "topics", "purge", "t", "--yes")
	await.True(t, "nothing waits", func() bool { return run(t, d, 0, "", command("retries")...) == "" })
	for _, verb := range []string{"retry", "dead-letter"} {
		wantError(t, d, 4, "skipped", command(verb+" --partition 0 --sequence 6")...)
	}

	run(t, d, 0, "", "groups", "create", "all", "--topic", "t", "--broadcast")
	wantError(t, d, 4, "broadcast group", "groups", "retry", "all", "--topic", "t", "--all")
}
