package cli

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
)

func TestShared_CommandsOfOnePartitionRunAtOnce(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared")
	run(t, d, 0, "a\nb\nc\nd\n", "pub", "t", "--key", "same")
	script := fmt.Sprintf(`cd %q; job=$(cat); touch $job; until [ -e a -a -e b -a -e c -a -e d ]; do sleep 0.05; done; echo $job`, t.TempDir())
	got := strings.Fields(run(t, d, 0, "", worker(script, "--concurrency", "4", "--exit-empty")...))
	slices.Sort(got)
	if !slices.Equal(got, []string{"a", "b", "c", "d"}) {
		t.Errorf("got %q", got)
	}
	lines := strings.Repeat("x\n", 1000)
	run(t, d, 0, lines, "pub", "t")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--exit-empty"), lines)
}

func TestGroups_FilterAndPauseAreKeptBySet(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "untagged\n", "--tags", "b,a")
	for _, tag := range []string{"a", "c", "b"} {
		run(t, d, 0, "", "pub", "t", tag, "--tag", tag)
	}
	wantOutput(t, run(t, d, 0, "", "groups", "pause", "w", "--topic", "t"), "paused\n")
	run(t, d, 0, "", "groups", "set", "w", "--topic", "t")
	wantOutput(t, run(t, d, 0, "", "groups", "list"), "w\tt\t4\tpaused\n")
	wantOutput(t, run(t, d, 0, "", "groups", "resume", "w", "--topic", "t"), "resumed\n")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--exit-empty"), "a\nb\n")
	wantNote(t, d, "2 skipped by the tag filter", "groups", "describe", "w")

	run(t, d, 0, "", "groups", "update", "w", "--topic", "t", "--unset", "tags")
	run(t, d, 0, "", "pub", "t", "plain")
	wantOutput(t, run(t, d, 0, "", "sub", "t", "--group", "w", "--exit-empty"), "plain\n")

	wantError(t, d, 2, "--tags is empty", "groups", "create", "x", "--topic", "t", "--tags", "")
	wantError(t, d, 4, "commas only", "groups", "create", "x", "--topic", "t", "--tags", "a, b")
	wantError(t, d, 4, "valid UTF-8", "groups", "create", "x", "--topic", "t", "--tags", "\xff")
	wantError(t, d, 4, "assigns no partitions", "groups", "create", "x", "--topic", "t", "--shared", "--strategy", "circle")
	wantError(t, d, 4, "does not exist", "groups", "pause", "x", "--topic", "t")
}

func TestShared_AWorkerThatIsFinishingTakesNoMoreJobs(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"signal": nil, "count": {"--count", "1"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startQueue(t, "long\n", "--shared", "--max-attempts", "1")
			wait, release := waitFile(t)
			s := launch(t, d, worker("echo started; "+wait, append(flags, "--concurrency", "4")...)...)
			wantLine(t, bufio.NewReader(s.stdout), "started")
			if flags == nil {
				s.Process.Signal(syscall.SIGTERM)
				wantLine(t, s.stderr, "waiting for 1 running command")
			}
			run(t, d, 0, strings.Repeat("short\n", 8), "pub", "t")
			wantOutput(t, run(t, d, 0, "", worker(echoJob, "--count", "8")...), strings.Repeat("short/1\n", 8))
			release()
			if code, said := s.end(t); code != 0 {
				t.Fatalf("exit code %d: %s", code, said)
			}
		})
	}
}

func TestShared_OnlyTheJobThatKillsItsWorkerIsDeadLettered(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "4")
	run(t, d, 0, "", "groups", "create", "w", "--topic", "t", "--shared", "--retry", "10ms", "--max-attempts", "2")
	for partition, job := range []string{"a", "poison", "b", "c"} {
		run(t, d, 0, "", "pub", "t", job, "--partition", fmt.Sprint(partition))
	}
	// The first worker dies with all four running. Later, the healthy jobs leave the poison one time to strike again.
	script := fmt.Sprintf(`cd %q; job=$(cat); touch $job
		until [ -e a -a -e b -a -e c -a -e poison ]; do sleep 0.05; done
		if [ $job = poison ]; then kill -9 $PPID; elif [ $MORTARMQ_ATTEMPT = 1 ]; then sleep 60; else sleep 0.3; fi`, t.TempDir())
	for range 2 {
		runAny(t, d, "", worker(script, "--concurrency", "4", "--exit-empty")...)
	}
	run(t, d, 0, "", worker(script, "--concurrency", "4", "--exit-empty")...)
	if letters := run(t, d, 0, "", "dlq", "list", "w"); strings.Count(letters, "\n") != 1 {
		t.Errorf("dead letters:\n%s", letters)
	}
}
