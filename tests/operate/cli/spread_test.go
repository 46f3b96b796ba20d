package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// pickColumns returns the given columns of each line.
func pickColumns(output string, which ...int) string {
	var b strings.Builder
	for line := range strings.Lines(output) {
		all := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		var some []string
		for _, i := range which {
			if i < len(all) {
				some = append(some, all[i])
			}
		}
		fmt.Fprintln(&b, strings.Join(some, " "))
	}
	return b.String()
}

// Partitions 0 and 1 are in g0 and partition 2 in g1. The commands start from g2, which holds no share.
func TestCLI_CoversASpreadTopicAndNamesAnUnreachableGroup(t *testing.T) {
	t.Parallel()
	groups := site.Start(t, site.Options{Groups: 3}).Routes()
	if _, err := groups.Spread(t.Context(), "orders", 2, 1); err != nil {
		t.Fatal(err)
	}
	d := groups[2].Broker
	ok := func(stdin string, args ...string) string {
		t.Helper()
		return run(t, d, 0, stdin, append(args, "--timeout", "2m")...)
	}
	ok("", "topics", "create", "plain", "--partitions", "1")
	ok("", "groups", "create", "billing", "--topic", "orders", "--max-attempts", "1")
	ok("a\n", "pub", "orders", "--partition", "0", "--key", "k")
	ok("b\nc\n", "pub", "orders", "--partition", "2", "--key", "k")

	wantOutput(t, pickColumns(ok("", "topics", "list"), 0, 1, 2), "orders 3 active\nplain 1 active\n")
	wantOutput(t, pickColumns(run(t, groups[1].Broker, 0, "", "topics", "list", "--timeout", "2m"), 0, 1), "orders 3\n")
	wantLines(t, ok("", "topics", "describe", "orders"), "partitions\t3", "replica_group\tg0\t0\t2", "replica_group\tg1\t2\t1", "partition\t2\t1\t2\t2", "group\tbilling\tempty\t2\t0")
	wantOutput(t, ok("", "groups", "list"), "billing\torders\t2\tempty\n")
	wantOutput(t, ok("", "groups", "describe", "billing", "--partitions"), "0\t0\t1\t1\t0\n1\t0\t0\t0\t0\n2\t0\t2\t2\t0\n")
	wantOutput(t, pickColumns(ok("", "find", "orders", "--key", "k"), 0, 1, 4), "0 1 a\n2 1 b\n2 2 c\n")
	wantOutput(t, pickColumns(ok("", "trace", "orders", "2", "2"), 0, 1), "billing waiting\n")
	wantOutput(t, ok("", "sub", "orders", "--partition", "2", "--exit-empty"), "b\nc\n")
	wantError(t, d, 4, `there is no group "nobody"`, "groups", "describe", "nobody", "--timeout", "2m")

	otherFrom := strings.Fields("groups create billing --topic orders --from latest --timeout 2m")
	wantOutput(t, run(t, d, 4, "", otherFrom...), "mismatch\n")

	dryRun := func(command string) []string { return strings.Fields(command + " --dry-run --timeout 2m") }
	wantNote(t, d, "skip 3 unfinished", dryRun("groups reset billing --topic orders --to latest")...)
	wantNote(t, d, "skip 2 unfinished", dryRun("groups reset billing --topic orders --to latest --partition 2")...)
	wantNote(t, d, "has 3 unfinished", dryRun("groups delete billing --topic orders")...)
	wantNote(t, d, `"billing" loses 3 unfinished`, dryRun("topics purge orders")...)
	wantNote(t, d, "removes 0 messages", dryRun("topics update orders --retention 7d")...)
	wantError(t, d, 4, "mortarctl", dryRun("topics delete orders")...)

	ok("", "sub", "orders", "--group", "billing", "--exit-empty", "--exec", "exit 1")
	wantOutput(t, pickColumns(ok("", "dlq", "list", "billing"), 0, 2, 9, 10), "1 0 open g0\n1 2 open g1\n2 2 open g1\n")
	wantError(t, d, 2, "choose one of the replica groups g0, g1", "dlq", "show", "billing", "1", "--timeout", "2m")
	wantLines(t, ok("", "dlq", "show", "billing", "1", "--replica-group", "g0"), "value\t\"a\"", "replica_group\tg0")
	wantLines(t, ok("", "dlq", "show", "billing", "2"), "partition\t2", "replica_group\tg1")
	wantOutput(t, pickColumns(ok("", "dlq", "redrive", "billing", "--dry-run", "--limit", "2"), 0, 10), "1 g0\n1 g1\n")
	wantOutput(t, ok("", "dlq", "redrive", "billing", "--limit", "2"), "2\t1\t0\n")
	wantOutput(t, ok("", "dlq", "redrive", "billing"), "1\t0\t0\n")
	wantOutput(t, ok("", "groups", "describe", "billing", "--partitions", "--topic", "orders")[:8], "0\t1\t2\t1\t")
	wantOutput(t, pickColumns(ok("", "dlq", "list", "billing", "--state", "redriven"), 0), "1\n1\n2\n")

	handle := strings.TrimSpace(ok("", "tx", "prepare", "orders", "paid", "--producer-group", "checkout"))
	wantOutput(t, pickColumns(ok("", "tx", "list"), 0), handle+"\n")
	ok("", "tx", "commit", handle)
	if got := ok("", "sub", "orders", "--group", "audit", "--exit-empty"); strings.Count(got, "\n") != 4 || !strings.Contains(got, "paid\n") {
		t.Errorf("a new group got %q", got)
	}

	// A short timeout keeps the test short. On a busy machine it may also cut off a group that is up, so each command is repeated.
	groups[1].Kill()
	for _, c := range []struct{ args, want string }{
		{"topics describe orders --json", `"unreachable":[{"replica_group":"g1"`},
		{"groups list --topic orders", "billing\torders\t"},
		{"dlq list billing", "\tredriven\tg0\n"},
		{"sub orders --group audit --exit-empty", ""},
	} {
		for timeout := 600; ; timeout *= 2 {
			stdout, stderr := runBoth(t, d, 3, "", strings.Fields(fmt.Sprintf("%s --timeout %dms", c.args, timeout))...)
			if strings.Contains(stdout, c.want) && strings.Contains(stderr, `replica group "g1" is unreachable`) {
				break
			}
			if timeout > 60_000 {
				t.Fatalf("%s printed %q and said: %s", c.args, stdout, stderr)
			}
		}
	}
	wantLines(t, ok("", "topics", "describe", "plain"), "partitions\t1")
}
