package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func wantLines(t *testing.T, output string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains("\n"+output, "\n"+line+"\n") {
			t.Errorf("no line %q in:\n%s", line, output)
		}
	}
}

// wantResets runs a set command and checks that it reports exactly these changes.
func wantResets(t *testing.T, d *harness.Daemon, args string, want ...string) {
	t.Helper()
	stdout, stderr := runBoth(t, d, 0, "", strings.Fields(args+" --timeout 1m")...)
	wantOutput(t, stdout, "set\n")
	if got := regexp.MustCompile(`--[^;]*`).FindAllString(stderr, -1); !slices.Equal(got, want) {
		t.Errorf("%s reports %q, want %q", args, got, want)
	}
}

func TestSettings_UpdateKeepsWhatSetResets(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "bad\n", "--ordered", "--max-attempts", "9")
	do := func(args string) string { return run(t, d, 0, "", strings.Fields(args)...) }

	wantOutput(t, do("groups update w --topic t --lease 60s --handover 5m --idle-expiry 7d"), "updated\n")
	wantLines(t, do("groups describe w --settings"), "ordered\ttrue", "max_attempts\t9", "lease_ms\t60000", "handover_ms\t300000")
	wantResets(t, d, "groups set w --topic t --max-attempts 8",
		"--lease was reset from 1m0s to 30s", "--ordered was reset from true to false", "--retry was reset from 10ms to exponential")
	wantResets(t, d, "groups set w --topic t --max-attempts 8 --ordered --lease 1m")
	do("groups update w --topic t --ordered=false --unset lease")
	wantLines(t, do("groups describe w --settings"), "ordered\tfalse", "max_attempts\t8", "lease_ms\t30000", "idle_expiry_ms\t604800000")

	do("topics update t --retention 1d12h --durability LOCAL")
	do("topics update t --retention-bytes 64MiB")
	wantLines(t, do("topics describe t"), "durability\tlocal", "retention_ms\t129600000", "retention_bytes\t67108864")
	wantError(t, d, 4, "there is no topic", "topics", "update", "missing", "--retention", "1d")

	reject(t, d, "t", "w", 1)
	waitDLQ(t, d, "t", "w", 1)
	do("topics update $dlq.w --retention 30d")
	do("topics update $dlq.w --retention-unread keep")
	wantNote(t, d, "--retention was reset from 30d to 0 (forever)", "topics", "set", "$dlq.w", "--timeout", "1m")

	noAdmin := &harness.Daemon{ClientAddr: d.ClientAddr, AdminAddr: harness.LastingAddr()}
	wantNote(t, noAdmin, "reset to their defaults: --durability, --retention-bytes, --retention-unread", "topics", "set", "t", "--retention", "7d")
}
