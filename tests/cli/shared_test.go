package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestShared_CommandsOfOnePartitionRunAtOnce(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared")
	run(t, d, 0, "a\nb\nc\nd\n", "pub", "t", "--key", "same")
	script := fmt.Sprintf(`cd %q; job=$(cat); touch $job; until [ -e a -a -e b -a -e c -a -e d ]; do sleep 0.05; done; echo $job`, t.TempDir())
	got := strings.Fields(run(t, d, 0, "", worker(script, "--concurrency", "4", "--exit-empty")...))
	if slices.Sort(got); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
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
	wantError(t, d, 2, "commas only", "groups", "create", "x", "--topic", "t", "--tags", "a, b")
	wantError(t, d, 4, "valid UTF-8", "groups", "create", "x", "--topic", "t", "--tags", "\xff")
	wantError(t, d, 4, "no order", "groups", "create", "x", "--topic", "t", "--shared", "--ordered")
	wantError(t, d, 4, "does not exist", "groups", "pause", "x", "--topic", "t")
}
