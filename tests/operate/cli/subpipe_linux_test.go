package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// numbered returns the lines from first to last.
func numbered(first, last int) string {
	var b strings.Builder
	for i := first; i <= last; i++ {
		fmt.Fprintln(&b, i)
	}
	return b.String()
}

// subInto runs sub for the group w with a shell's redirection or pipe, and returns what comes out of that.
func subInto(t *testing.T, d *harness.Daemon, flags, into string) string {
	t.Helper()
	script := fmt.Sprintf(`"$0" sub t --group w %s %s --server %s --admin %s %s`,
		flags, noDeadline, d.ClientAddr, d.AdminAddr, into)
	stdout, stderr, code := site.Run(t, "", "/bin/sh", "-c", script, site.Program(t, "mortarmq"))
	if code != 0 {
		t.Fatalf("%s: exit code %d: %s", script, code, stderr)
	}
	return stdout
}

// wantLeft checks that the group w has yet to finish exactly these messages, and that none has used an attempt.
func wantLeft(t *testing.T, d *harness.Daemon, first, last int) {
	t.Helper()
	got := subInto(t, d, `--exit-empty --format '%v %a\n'`, "| sort -n")
	if want := strings.ReplaceAll(numbered(first, last), "\n", " 1\n"); got != want {
		t.Errorf("%d messages are left, want %d to %d: %.100q", strings.Count(got, "\n"), first, last, got)
	}
}

func TestSubPipe_AWorkerThatDiesTakesOneJobWithIt(t *testing.T) {
	t.Parallel()
	d := startQueue(t, numbered(1, 1000), "--shared")
	// head reads all that the pipe has, as most programs do.
	wantOutput(t, subInto(t, d, "", "| head -n 1"), "1\n")
	wantOutput(t, subInto(t, d, "", "| true"), "")
	wantLeft(t, d, 2, 1000)
}

func TestSubPipe_WhatTheReaderLeavesGoesBackToTheGroup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settings []string
		flags    string
	}{
		"partitioned group":  {},
		"work queue batches": {[]string{"--shared"}, "--batch 100"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startQueue(t, numbered(1, 1000), c.settings...)
			// The reader stops within the third message.
			wantOutput(t, subInto(t, d, c.flags, "| dd bs=1 count=5 2>/dev/null"), "1\n2\n3")
			wantLeft(t, d, 3, 1000)
		})
	}
}

func TestSubPipe_HeadEndsAnOrdinaryTopicAndLeavesTheRest(t *testing.T) {
	t.Parallel()
	const count = 100_000 // more than a pipe holds
	d := startQueue(t, numbered(1, count))
	wantOutput(t, subInto(t, d, "", "| head -n 2"), "1\n2\n")
	rest := subInto(t, d, "--exit-empty", "| cat")
	if len(rest) == 0 || !strings.HasSuffix(numbered(3, count), "\n"+rest) {
		t.Errorf("the next run prints %d bytes: %.100q", len(rest), rest)
	}
}

func TestSubPipe_HeadEndsAQuietTopic(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "only\n")
	wantOutput(t, subInto(t, d, "", "| head -n 1"), "only\n")
	reader := launch(t, d, "sub", "t")
	harness.Check(t, reader.stdout.Close())
	if code, said := reader.end(t); code == 0 || said != "" {
		t.Errorf("without a group it exits with %d and says %q", code, said)
	}
}

func TestSubFile_OnlyWhatIsStoredIsAcknowledged(t *testing.T) {
	t.Parallel()
	d := startQueue(t, numbered(1, 1000), "--shared")
	wantOutput(t, subInto(t, d, "", ">/dev/full || echo failed"), "failed\n")
	file := t.TempDir() + "/jobs"
	wantOutput(t, subInto(t, d, "--count 500", ">"+file+" && sort -n "+file), numbered(1, 500))
	wantLeft(t, d, 501, 1000)
}
