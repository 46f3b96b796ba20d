package cli

import (
	"strings"
	"testing"
)

func TestDryRun_SaysWhatAChangeWouldDoAndFailsIfThatWould(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "groups create w --topic t")
	succeed(t, d, "pub t reminder --delay 1d")
	run(t, d, 0, numberedLines(100), "pub", "t")
	succeed(t, d, "sub t --group w --count 100")
	for command, effect := range map[string]string{
		"groups reset w --topic t --to earliest": "will receive 100 messages again",
		"groups delete w --topic t":              "has 1 unfinished message, including 1 delayed message",
		"topics delete t":                        "removes 101 messages, including 1 delayed message",
		"topics update t --retention 1h":         "removes 0 messages",
		"topics set t --retention forever":       "removes 0 messages",
	} {
		wantNote(t, d, effect, strings.Fields(command+" --dry-run")...)
	}
	wantOutput(t, run(t, d, 0, "", "topics", "delete", "none", "--dry-run"), "not_found\n")
	wantOutput(t, run(t, d, 0, "", "groups", "delete", "none", "--topic", "t", "--dry-run"), "not_found\n")
	wantError(t, d, 2, "forever", "topics", "update", "t", "--retention", "0s")
	wantOutput(t, run(t, d, 0, "", "topics", "purge", "t", "--dry-run"), "dry_run\t101\n")

	consume(t, d, "t", "w")
	for _, command := range []string{"groups reset w --topic t --to earliest", "groups delete w --topic t"} {
		if _, said := runBoth(t, d, 4, "", strings.Fields(command+" --dry-run")...); !strings.Contains(said, "--force") {
			t.Errorf("%s: %s", command, said)
		}
		succeed(t, d, "%s --dry-run --force", command)
	}
}

func TestDryRun_OfNewSettingsNeverSuggestsThatNothingIsLost(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "groups create w --topic t")
	run(t, d, 0, numberedLines(7), "pub", "t", "--key", "k", "--tag", "red")
	run(t, d, 0, numberedLines(3), "pub", "t", "--key", "k", "--tag", "blue")
	for command, effect := range map[string]string{
		"topics update t --compact":                 "does not count what compaction removes",
		"groups update w --topic t --tags blue":     "it will skip 7 unfinished messages",
		"groups update w --topic t --tags red,blue": "will skip messages with other tags",
		"groups update w --topic t --max-age 1d":    "will skip older messages",
	} {
		_, said := runBoth(t, d, 0, "", strings.Fields(command+" --dry-run")...)
		if !strings.Contains(said, effect) || strings.Contains(said, " 0 ") {
			t.Errorf("%s: %s", command, said)
		}
	}
}

func TestPreview_AScriptIsToldWhatTheDryRunSays(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	run(t, d, 0, numberedLines(7), "pub", "t", "--tag", "red")
	run(t, d, 0, numberedLines(3), "pub", "t", "--tag", "blue")
	for _, verb := range []string{"update", "set"} {
		succeed(t, d, "groups create %s --topic t", verb)
		harmless := []string{"groups", verb, verb, "--topic", "t", "--max-members", "5"}
		if _, said := runBoth(t, d, 0, "", harmless...); strings.Contains(said, "skip") {
			t.Errorf("groups %s warned of a harmless change: %s", verb, said)
		}
		risky := []string{"groups", verb, verb, "--topic", "t", "--tags", "blue"}
		_, previewed := runBoth(t, d, 0, "", append(risky, "--dry-run")...)
		if !strings.Contains(previewed, "it will skip 7 unfinished messages") {
			t.Errorf("groups %s --dry-run: %s", verb, previewed)
		}
		wantNote(t, d, previewed, risky...)
		wantOutput(t, succeed(t, d, "sub t --group %s --exit-empty", verb), numberedLines(3))
	}
}
