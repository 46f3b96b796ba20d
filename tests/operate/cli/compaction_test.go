package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// wantNoNote checks that a command succeeds and writes nothing to standard error.
func wantNoNote(t *testing.T, d *harness.Daemon, args ...string) {
	t.Helper()
	if _, stderr := runBoth(t, d, 0, "", args...); stderr != "" {
		t.Errorf("mortarmq %s says: %s", strings.Join(args, " "), stderr)
	}
}

func TestCLI_WarnsThatCleanupPolicyDoesNotSwitchCompaction(t *testing.T) {
	t.Parallel()
	d := start(t)
	const policy, advice = "--kafka-config=cleanup.policy=compact", "topics update 't' --compact\n"
	wantNote(t, d, advice, "topics", "create", "t", policy)
	wantNote(t, d, advice, "topics", "set", "t", policy+",delete")
	wantNote(t, d, advice, "topics", "update", "t", policy)
	wantNote(t, d, advice, "topics", "describe", "t")
	wantNote(t, d, "retention removes nothing", "topics", "update", "t", "--retention", "1d")
	wantNoNote(t, d, "topics", "update", "t", "--compact", "--compact-max-lag", "1d", "--unset", "retention")
	wantNote(t, d, "--compact=false", "topics", "update", "t", "--kafka-config", "cleanup.policy=delete")
	wantNoNote(t, d, "topics", "create", "both", "--compact", policy)
	wantError(t, d, 2, "at most 1d", "topics", "update", "t", "--compact-max-lag", "25h")
}

func TestCLI_ChangesKafkaConfigsOfASpreadTopic(t *testing.T) {
	t.Parallel()
	groups := site.Start(t, site.Options{Groups: 3}).Routes()
	if _, err := groups.Spread(t.Context(), "t", 1, 1); err != nil {
		t.Fatal(err)
	}
	holder, other := groups[0].Broker, groups[2].Broker
	wantNoNote(t, holder, "topics", "update", "t", "--kafka-config", "segment.ms=5")
	wantNote(t, other, "a spread topic cannot be compacted",
		"topics", "update", "t", "--kafka-config", "cleanup.policy=compact")
	wantLines(t, run(t, holder, 0, "", "topics", "describe", "t"),
		"kafka_config\tsegment.ms=5", "kafka_config\tcleanup.policy=compact")
	wantNote(t, other, "(now 0); its groups", "topics", "purge", "t")
}
