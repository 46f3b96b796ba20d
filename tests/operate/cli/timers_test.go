package cli

import (
	"strings"
	"testing"
	"time"
)

func TestCLI_HalfAMillionDelayedMessagesDoNotStopAPartition(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	run(t, d, 0, "", "groups", "create", "workers", "--topic", "t", "--shared")
	run(t, d, 0, "", "groups", "create", "caches", "--topic", "t", "--broadcast")
	run(t, d, 0, numberedLines(530_000), "pub", "t", "--delay", "7d")
	due := numberedLines(100)
	run(t, d, 0, due, "pub", "t")
	for _, group := range []string{"g", "workers"} {
		wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", group, "--count", "100"), due)
	}
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "caches", "--broadcast", "--count", "100"), due)
	if out := run(t, d, 0, "", "trace", "t", "0", "500000", "--group", "g"); !strings.Contains(out, "delayed") {
		t.Errorf("trace: %s", out)
	}
	d.Kill()
	d = startIn(t, dir)
	if out, notes := runBoth(t, d, 0, "", "groups", "describe", "g"); !strings.Contains(notes, "530000 waiting, 530000 of them delayed") {
		t.Errorf("%s%s", out, notes)
	}
}

func TestCLI_PubAtDeliversAtThatTime(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	due := time.Now().Add(3 * time.Second).Truncate(time.Second)
	const count = 40_000 // more than a group keeps in memory
	run(t, d, 0, numberedLines(count), "pub", "t", "--at", due.Format(time.RFC3339))
	first := run(t, d, 0, "", "sub", "t", "--group", "g", "--count", "1")
	if early := time.Until(due); early > 0 {
		t.Errorf("%q came %v early", first, early)
	}
	seen := map[string]bool{}
	for line := range strings.Lines(first + run(t, d, 0, "", "sub", "t", "--group", "g", "--exit-empty")) {
		seen[line] = true
	}
	if len(seen) != count {
		t.Errorf("%d of %d messages came", len(seen), count)
	}
	wantNote(t, d, "is in the past", "pub", "t", "overdue", "--at", "2001-01-01T00:00:00Z")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "g", "--count", "1"), "overdue\n")
	wantError(t, d, 2, "give a duration to --delay", "pub", "t", "x", "--at", "5m")
	wantError(t, d, 2, "use a time such as", "pub", "t", "x", "--at", "tomorrow")
	wantError(t, d, 2, "up to 40 days", "pub", "t", "x", "--at", time.Now().AddDate(0, 0, 42).Format(time.DateOnly))
	wantError(t, d, 2, "cannot be used together", "pub", "t", "x", "--at", due.Format(time.RFC3339), "--delay", "1s")
}
