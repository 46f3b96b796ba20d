package cli

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestDelayed_JobsAreListedInPagesAndCancelled(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "due at once\n", "--shared")
	run(t, d, 0, jobLines(1500), "pub", "t", "--format", "json", "--dedup", "10m", "--delay", "1h")
	succeed(t, d, "pub t later --key alice --delay 1h")
	const list = "groups delayed w --topic t"

	out, said := runBoth(t, d, 0, "", strings.Fields(list+" --limit 2")...)
	if !regexp.MustCompile(`^0\t2\t\S+\tjob-0\t\tjob-0\n0\t3\t.*\n$`).MatchString(out) ||
		!strings.Contains(said, "--from 0/4") {
		t.Errorf("the first page is %q, with the note %q", out, said)
	}
	succeed(t, d, "cancel t --id job-7")
	if lines := strings.Count(succeed(t, d, list+" --from 0/4 --limit 0"), "\n"); lines != 1498 {
		t.Errorf("the other pages have %d lines", lines)
	}
	wantOutput(t, succeed(t, d, list+" --match job-7 --json"), "[]\n")

	var listed []struct {
		Key, Value string
		DueAt      time.Time `json:"due_at"`
	}
	out = succeed(t, d, list+" --match alice --json")
	if json.Unmarshal([]byte(out), &listed) != nil || len(listed) != 1 || listed[0].Value != "later" {
		t.Fatalf("the jobs of a key: %s", out)
	}
	var found struct {
		DueAt time.Time `json:"due_at"`
	}
	out = succeed(t, d, "find t --key alice --json")
	if json.Unmarshal([]byte(out), &found) != nil || found.DueAt.IsZero() || !found.DueAt.Equal(listed[0].DueAt) {
		t.Errorf("find prints %s, want the due time %v", out, listed[0].DueAt)
	}

	for args, about := range map[string]string{
		"--from 12": "such as 2/1500", "--match=": "1 to 255", "--partition 0 --from 1/1": "not in --partition",
	} {
		wantError(t, d, 2, about, strings.Fields(list+" "+args)...)
	}
	wantError(t, d, 4, "no such group", "groups", "delayed", "nobody", "--topic", "t")
}

func TestCancel_ACopyLeavesCancelledJobsOut(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared")
	succeed(t, d, "pub t charge-500 --id charge --dedup 1h")
	succeed(t, d, "cancel t --id charge")
	succeed(t, d, "pub t charge-50 --id charge --dedup 1h")
	succeed(t, d, "pub t charge-5 --id other --dedup 1h")
	succeed(t, d, "cancel t --id other")
	for _, flags := range []string{"", "--skip-cancelled", "--last 1", "--partition 0"} {
		wantOutput(t, succeed(t, d, "sub t --exit-empty %s", flags), "charge-50\n")
	}
	wantOutput(t, succeed(t, d, "sub t --exit-empty --include-cancelled"), "charge-500\ncharge-50\ncharge-5\n")
	wantCount(t, succeed(t, d, "sub t --exit-empty --include-cancelled --json"), `"cancelled":true`, 2)
	found := strings.Split(succeed(t, d, "find t --id charge --json"), "\n")
	if !strings.Contains(found[0], `"cancelled":true`) || strings.Contains(found[1], "cancelled") {
		t.Errorf("find prints %q", found)
	}

	// The copy must not wait for a cancelled job to become due.
	succeed(t, d, "pub t reminder --id reminder --dedup 1h --delay 14d")
	succeed(t, d, "cancel t --id reminder")
	succeed(t, d, "topics create copy")
	run(t, d, 0, succeed(t, d, "sub t --exit-empty --json"),
		"pub", "copy", "--format", "json", "--dedup", "1h")
	wantOutput(t, succeed(t, d, "sub copy --exit-empty"), "charge-50\n")
}

func TestCancel_EndsBothCopiesOfAJobWhoseKeyHasMoved(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared")
	const job = " --key alice --id a"
	succeed(t, d, "topics update t --partitions 7 --yes")
	placeJob(t, d, "alice", "a")
	succeed(t, d, "pub t new --dedup 1h --delay 1h"+job)
	waiting := func() int { return strings.Count(succeed(t, d, "groups delayed w --topic t"), "\n") }
	await.Equal(t, "the copies that wait", 2, waiting)
	succeed(t, d, "cancel t"+job)
	await.Equal(t, "the copies that wait after the cancel", 0, waiting)
}

func TestLimits_AnHourlyRateIsRoundedDownAndShown(t *testing.T) {
	t.Parallel()
	d := startQueue(t, "", "--shared")
	_, said := runBoth(t, d, 0, "", "groups", "update", "w", "--topic", "t", "--max-rate", "1000/h")
	if !strings.Contains(said, "16/m, which is 960/h") {
		t.Errorf("the command says: %s", said)
	}
	awaitSummary(t, d, "max_rate_per_minute 16")
	wantOutput(t, succeed(t, d, "groups describe w --json"), "[]\n")
}
