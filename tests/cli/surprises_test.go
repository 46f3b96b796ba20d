package cli

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

func TestGroupsReset_SaysWhatHappensToDelayedMessages(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "old\n")
	run(t, d, 0, "", "pub", "t", "reminder", "--delay", "1d")
	run(t, d, 0, "", "pub", "t", "new")
	reset := func(flags ...string) []string {
		return append([]string{"groups", "reset", "w", "--topic", "t"}, flags...)
	}
	wantNote(t, d, "would keep 1 delayed message", reset("--to", "3", "--dry-run")...)
	wantNote(t, d, "kept 1 delayed message", reset("--to", "3")...)
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--count", "1"), "new\n")
	wantStates(t, d, "w", "skipped", "delayed")
	wantNote(t, d, "would drop 1 delayed message", reset("--to", "latest", "--dry-run")...)
	wantNote(t, d, "dropped 1 delayed message", reset("--to", "3", "--drop-delayed")...)
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--exit-empty"), "new\n")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "fresh", "--from", "3", "--exit-empty"), "new\n")
}

func TestGroups_RefuseTagExpressions(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "x\n")
	wantError(t, d, 4, "give the group no tags", "groups", "create", "x", "--topic", "t", "--tags", "*")
	wantError(t, d, 4, "--tags a,b", "groups", "update", "w", "--topic", "t", "--tags", "paid || sent")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--exit-empty"), "x\n")
}

func TestPub_AtGivesAllMessagesOneDueTime(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "")
	at := time.Now().Add(24 * time.Hour).Truncate(time.Second)
	for _, codec := range []string{"none", "zstd"} {
		run(t, d, 0, numberedLines(20), "pub", "t", "--key", "k", "--rate", "200", "--compression", codec, "--at", at.Format(time.RFC3339))
	}
	r := openReader(t, d.ClientAddr, client.ReaderOptions{From: client.Earliest()})
	for range 40 {
		m, err := r.Next(t.Context())
		if due := m.StoredAt.Add(m.Delay); err != nil || !due.Equal(at) {
			t.Fatalf("message %d is due at %v, want %v; error %v", m.Sequence, due, at, err)
		}
	}
}
