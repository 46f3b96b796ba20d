package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// An intendedBreak is a change of an interface that users were shown. Stored data has no such exceptions.
type intendedBreak struct {
	// report is a regular expression for what the guard reports.
	report string
	// step is a phrase of the break's upgrade step, under "What you must do" in CHANGELOG.md.
	step string
}

var intendedBreaks = []intendedBreak{
	{report: `^auth check.*: is ".*(shop|prometheus)\*`, step: "Give `groups` to each user"},
	{report: `^admin-auth: is "auto", was "false"`, step: "statistics and profiles need a login"},
	{report: `^admin-tls: is "auto", was "false"`, step: "an admin port off loopback requires HTTPS"},
	{report: `^peer-tls: is "auto", was "false"`, step: "a node encrypts its peer links"},
	{report: `^dlq-retention-ms: is "0", was "259200000"`, step: "Set `dlq_retention_ms` if dead letters should expire"},
	{ // the first topic is $dlq.workers, and a topic without limits has never had these fields
		report: `^\w+ GET (/api/v1)?/topics\S* #0(\.topics)?\[0\]\.retention_(ms|unread): missing`,
		step:   "Set `dlq_retention_ms` if dead letters should expire",
	},
	{
		report: `^follower\S* (metric|series) mortarmq_group_oldest_due_seconds\b.*: missing`,
		step:   "has no series in the metrics",
	},
}

// compareInterface is compare for what programs use. It passes a break that has an upgrade step.
func (release *version) compareInterface(t *testing.T, released, next surface, minFacts int) {
	t.Helper()
	released.wantFacts(t, minFacts)
	for _, report := range released.brokenBy(next) {
		release.reportBreak(t, report)
	}
}

// reportBreak fails the test unless the changelog tells the release's users what to do about the break.
func (release *version) reportBreak(t *testing.T, report string) {
	t.Helper()
	if err := checkBreak(report, intendedBreaks, release.changelog(t), current.changelog(t)); err != nil {
		t.Error(err)
	}
}

func (v *version) changelog(t *testing.T) string {
	text, err := os.ReadFile(filepath.Join(v.source, "CHANGELOG.md"))
	check(t, err)
	return string(text)
}

// checkBreak returns nil if a break is intended, and its step is in the next changelog. A step that the release
// already had was for an earlier upgrade, and excuses nothing.
func checkBreak(report string, intended []intendedBreak, releasedLog, nextLog string) error {
	for _, b := range intended {
		if !regexp.MustCompile(b.report).MatchString(report) || hasUpgradeStep(releasedLog, b.step) {
			continue
		}
		if !hasUpgradeStep(nextLog, b.step) {
			return fmt.Errorf("%s\nthis is intended, but CHANGELOG.md has no upgrade step with %q", report, b.step)
		}
		return nil
	}
	return errors.New(report)
}

func hasUpgradeStep(changelog, phrase string) bool {
	for _, section := range strings.Split(changelog, "\n### What you must do\n")[1:] {
		steps, _, _ := strings.Cut(section, "\n#")
		if strings.Contains(strings.Join(strings.Fields(steps), " "), phrase) {
			return true
		}
	}
	return false
}

func TestIntendedBreak_PassesOnlyWithANewUpgradeStep(t *testing.T) {
	const (
		steps  = "## 2\n### What you must do\n- Pass\n  --wide.\n"
		notice = "## 2\n### What you must do\n- Nothing.\n### Changed\n- Pass --wide.\n"
	)
	intended := []intendedBreak{{report: `^list: `, step: "Pass --wide"}}
	for name, c := range map[string]struct {
		report, released, next string
		passes                 bool
	}{
		"with its step":               {"list: is 1, was 2", "", steps, true},
		"without a step":              {"list: is 1, was 2", "", "", false},
		"with only a notice":          {"list: is 1, was 2", "", notice, false},
		"with an earlier step":        {"list: is 1, was 2", steps, steps, false},
		"with the step of some other": {"show: is 1, was 2", "", steps, false},
	} {
		if err := checkBreak(c.report, intended, c.released, c.next); (err == nil) != c.passes {
			t.Errorf("a break %s: got %v, want passing = %t", name, err, c.passes)
		}
	}
}
