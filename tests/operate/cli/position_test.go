package cli

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// wantNote checks that a command succeeds and writes text to standard error, and returns its output.
func wantNote(t *testing.T, d *harness.Daemon, text string, args ...string) string {
	t.Helper()
	stdout, stderr := runBoth(t, d, 0, "", args...)
	if !strings.Contains(stderr, text) {
		t.Errorf("mortarmq %s: standard error lacks %q: %s", strings.Join(args, " "), text, stderr)
	}
	return stdout
}

func TestPosition_NeverSkipsTheBacklogSilently(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "pub", "t", "a", "b")
	wantError(t, d, 4, "--from latest", "sub", "t", "--group", "g", "--from", "1766570400", "--exit-empty")
	wantError(t, d, 4, "--from latest", "sub", "t", "--from", "4", "--exit-empty")
	wantOutput(t, run(t, d, 0, "", "groups", "list"), "")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--from", "3", "--exit-empty"), "")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--from", "1d12h", "--exit-empty"), "a\nb\n")
	wantOutput(t, wantNote(t, d, "local time 2020-12-24T00:00:00", "sub", "t", "--group", "g", "--from", "2020-12-24", "--exit-empty"), "a\nb\n")
	wantNote(t, d, "--from has no effect", "sub", "t", "--group", "g", "--from", "1766570400", "--exit-empty")
	wantError(t, d, 4, "--to latest", "groups", "reset", "g", "--topic", "t", "--to", "1766570400", "--dry-run")
	wantError(t, d, 2, "in the future", "groups", "reset", "g", "--topic", "t", "--to", "2200-01-01")
	wantError(t, d, 2, "in the future", "sub", "t", "--group", "new", "--from", "2200-01-01")
}
