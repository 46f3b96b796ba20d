package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The consumer group "local" reads only a plain topic in g0, and "both" also the spread topic.
func TestCLI_DeadLettersOfAPlainTopicNeedNoUnrelatedGroup(t *testing.T) {
	t.Parallel()
	groups := site.Start(t, site.Options{Groups: 2}).Routes()
	if _, err := groups.Spread(t.Context(), "orders", 1, 1); err != nil {
		t.Fatal(err)
	}
	d := groups[0].Broker
	ok := func(args ...string) {
		t.Helper()
		run(t, d, 0, "", append(args, "--timeout", "2m")...)
	}
	ok("topics", "create", "plain", "--partitions", "1")
	ok("pub", "plain", "a")
	ok("groups", "create", "both", "--topic", "orders")
	ok("groups", "create", "clean", "--topic", "plain")
	for _, group := range []string{"local", "both"} {
		ok("groups", "create", group, "--topic", "plain", "--max-attempts", "1")
		ok("sub", "plain", "--group", group, "--exit-empty", "--exec", "exit 1")
	}
	groups[1].Kill()

	const skipped, needed = `skipped replica group "g1"`, `replica group "g1" is unreachable`
	for _, c := range []struct {
		args           string
		code           int
		stdout, stderr string
	}{
		{"dlq list local", 0, "\topen\n", skipped},
		{"dlq list clean", 0, "", skipped},
		{"dlq show local 1", 0, "value\t\"a\"", skipped},
		{"topics describe $dlq.local", 0, "partitions\t2", skipped},
		{"dlq list both --topic plain", 0, "\topen\n", skipped},
		{"dlq list both", 3, "\topen\n", needed},
		{"dlq list both --topic orders", 3, "", needed},
		{"dlq list local --replica-group g1", 3, "", needed},
		{"dlq redrive local", 0, "\t0\t0\n", skipped},
	} {
		// A short timeout keeps the test short. On a busy machine it may also cut off the group that is up.
		for timeout := 600; ; timeout *= 2 {
			stdout, stderr, code := runAny(t, d, "", strings.Fields(fmt.Sprintf("%s --timeout %dms", c.args, timeout))...)
			if code == c.code && strings.Contains(stdout, c.stdout) && strings.Contains(stderr, c.stderr) {
				break
			}
			if timeout > 30_000 || code == 0 {
				t.Fatalf("%s exited with %d, printed %q and said: %s", c.args, code, stdout, stderr)
			}
		}
	}
}
