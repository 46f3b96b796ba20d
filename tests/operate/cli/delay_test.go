package cli

import (
	"strings"
	"testing"
	"time"
)

func TestCLI_DelayedMessagesComeInTheirTimeAlsoAfterKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "reminders", "--partitions", "1")
	// Only the distant message is sure to be still delayed at each step.
	run(t, d, 0, "", "pub", "reminders", "distant", "--delay", "1h")
	run(t, d, 0, "", "pub", "reminders", "now")
	wantOutput(t, run(t, d, 0, "", "sub", "reminders", "--group", "g", "--count", "1"), "now\n")
	if out, notes := runBoth(t, d, 0, "", "groups", "describe", "g"); !strings.Contains(notes, "1 waiting, 1 of them delayed") {
		t.Errorf("%s%s", out, notes)
	}
	const delay = 5 * time.Second
	began := time.Now()
	run(t, d, 0, "", "pub", "reminders", "later", "--delay", delay.String())
	// The group moves past the delayed message before the kill, unless that is due already.
	run(t, d, 0, "", "pub", "reminders", "next")
	got := run(t, d, 0, "", "sub", "reminders", "--group", "g", "--count", "1")
	if took := time.Since(began); got != "next\n" && took < delay {
		t.Errorf("%q came after %v", got, took)
	}
	d.Kill()
	d = startIn(t, dir)
	got += run(t, d, 0, "", "sub", "reminders", "--group", "g", "--count", "1")
	if got != "next\nlater\n" && got != "later\nnext\n" {
		t.Errorf("the group received %q", got)
	}
	if took := time.Since(began); took < delay {
		t.Errorf("it came after %v", took)
	}
	wantNote(t, d, "1 waiting, 1 of them delayed", "groups", "describe", "g")
	for _, wrong := range []string{"41d", "-1s", "soon"} {
		wantError(t, d, 2, "up to 40 days", "pub", "reminders", "x", "--delay", wrong)
	}
}
