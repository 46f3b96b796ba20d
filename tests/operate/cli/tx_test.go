package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func prepare(t *testing.T, d *harness.Daemon, value string, flags ...string) string {
	t.Helper()
	return strings.TrimSpace(run(t, d, 0, "", append([]string{"tx", "prepare", "orders", value, "--producer-group", "checkout"}, flags...)...))
}

func TestCLI_TransactionsSurviveAKillAndEndOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	kept, dropped := prepare(t, d, "kept", "--key", "k", "--tag", "paid"), prepare(t, d, "dropped")
	wantOutput(t, run(t, d, 0, "", "sub", "orders", "--group", "g", "--exit-empty"), "")
	d.Kill()

	d = startIn(t, dir)
	if list := run(t, d, 0, "", "tx", "list"); strings.Count(list, "\n") != 2 || !strings.Contains(list, kept+"\torders\t0\tcheckout\t") {
		t.Errorf("tx list prints %q", list)
	}
	wantOutput(t, run(t, d, 0, "", "tx", "list", "orders", "--producer-group", "other", "--json"), "[]\n")
	wantOutput(t, run(t, d, 0, "", "tx", "commit", kept), "orders\t0\t1\n")
	run(t, d, 0, "", "tx", "rollback", dropped)
	var metrics strings.Builder
	if err := d.Fetch("/metrics", &metrics); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"pending 0", `ended_total{outcome="committed"} 1`, `ended_total{outcome="rolled_back"} 1`} {
		if !strings.Contains(metrics.String(), "\nmortarmq_transactions_"+want+"\n") {
			t.Errorf("/metrics lacks %s", want)
		}
	}
	if err := d.Stop(harness.DefaultStopTimeout); err != nil { // now the outcomes come from a checkpoint
		t.Fatal(err)
	}

	d = startIn(t, dir)
	wantOutput(t, run(t, d, 0, "", "tx", "commit", kept), "orders\t0\t1\n")
	wantError(t, d, 4, "TX_COMMITTED", "tx", "rollback", kept)
	wantError(t, d, 4, "TX_ROLLED_BACK", "tx", "commit", dropped)
	wantOutput(t, run(t, d, 0, "", "tx", "list"), "")
	if out := run(t, d, 0, "", "sub", "orders", "--group", "g", "--exit-empty", "--json"); strings.Count(out, "\n") != 1 ||
		!strings.Contains(out, `"value":"kept"`) || !strings.Contains(out, `"tag":"paid"`) {
		t.Errorf("the topic has %q", out)
	}
}

func TestCLI_UndecidedTransactionsCanBeRedriven(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders")
	handle := prepare(t, d, "forgotten", "--decide-within", "100ms")
	awaitNoOutput(t, d, "tx", "list")
	wantError(t, d, 4, "TX_DEAD_LETTERED", "tx", "commit", handle)
	if list := run(t, d, 0, "", "dlq", "list", "checkout", "--reason", "undecided"); strings.Count(list, "\tundecided\t0\t") != 1 {
		t.Errorf("dlq list prints %q", list)
	}
	if letter := run(t, d, 0, "", "dlq", "show", "checkout", "1"); !strings.Contains(letter, handle[strings.LastIndex(handle, "#")+1:]) {
		t.Errorf("the dead letter does not name transaction %s:\n%s", handle, letter)
	}
	wantOutput(t, run(t, d, 0, "", "dlq", "redrive", "checkout"), "0\t1\t0\n")
	wantOutput(t, run(t, d, 0, "", "dlq", "redrive", "checkout", "--sequence", "1"), "1\t0\t0\n")
	wantOutput(t, run(t, d, 0, "", "sub", "orders", "--group", "g", "--exit-empty"), "forgotten\n")
}

func TestCLI_TransactionMistakesAreExplained(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders")
	wantError(t, d, 2, "--producer-group is required", "tx", "prepare", "orders", "v")
	wantError(t, d, 2, "VALUE is missing", "tx", "prepare", "orders", "--producer-group", "g")
	wantError(t, d, 2, "100ms to 7d", "tx", "prepare", "orders", "v", "--producer-group", "g", "--decide-within", "8d")
	wantError(t, d, 2, "40 days", "tx", "prepare", "orders", "v", "--producer-group", "g", "--delay", "41d")
	wantError(t, d, 4, "UNKNOWN_TOPIC", "tx", "prepare", "missing", "v", "--producer-group", "g")
	wantError(t, d, 2, "TOPIC#PARTITION#GROUP#ID", "tx", "commit", "17")
	wantError(t, d, 2, "hexadecimal", "tx", "commit", "orders#0#g#xyz")
	handle := prepare(t, d, "")
	wantError(t, d, 4, "TX_UNKNOWN", "tx", "commit", strings.Replace(handle, "#checkout#", "#other#", 1))
	run(t, d, 0, "", "topics", "delete", "orders")
	run(t, d, 0, "", "topics", "create", "orders")
	wantError(t, d, 4, "TX_UNKNOWN", "tx", "commit", handle)
	wantOutput(t, run(t, d, 0, "", "tx", "list"), "")
}

func TestCLI_RedrivenTransactionKeepsItsDelay(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "g", "--topic", "orders")
	run(t, d, 0, "", "tx", "prepare", "orders", "v", "--producer-group", "shop", "--delay", "1h", "--decide-within", "100ms")
	awaitNoOutput(t, d, "tx", "list", "orders")
	wantOutput(t, run(t, d, 0, "", "dlq", "redrive", "shop", "--reason", "undecided"), "1\t0\t0\n")
	if trace := run(t, d, 0, "", "trace", "orders", "0", "1"); !strings.Contains(trace, "delayed") {
		t.Errorf("the redriven message is not delayed: %s", trace)
	}
}
