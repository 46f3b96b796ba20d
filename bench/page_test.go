package bench

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func tempPage(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// rates returns a sample per round of one system in one row, from thousands of messages per second.
func rates(row, system string, perRound ...float64) (list []Sample) {
	for i, rate := range perRound {
		list = append(list, Sample{Workload: Versus, Variant: row, System: system, Size: kib, Round: i + 1,
			MsgsPerSec: 1000 * rate})
	}
	return list
}

func comparedSamples() []Sample {
	cold := rates(clusterRow, kafkaSystem, 10, 11, 12)
	for i := range cold {
		cold[i].Unsteady = true
	}
	return slices.Concat(
		rates(smallRow, mortardName, 30, 40, 50), rates(smallRow, kafkaSystem, 10, 20, 29),
		rates(smallRow, franzSystem, 5, 6, 7),
		rates(largeRow, mortardName, 20, 40, 50), rates(largeRow, kafkaSystem, 10, 20, 21),
		rates(keyedRow, mortardName, 10, 11, 12), rates(keyedRow, kafkaSystem, 20, 22, 24),
		rates(sustainedRow, mortardName, 90, 91), rates(sustainedRow, kafkaSystem, 10, 11),
		rates(clusterRow, mortardName, 90, 91, 92), cold)
}

func updated(t *testing.T, name, text string, samples []Sample) string {
	t.Helper()
	var saved bytes.Buffer
	err := WriteJSONLines(&saved, &Environment{Commit: "abc", CPUs: 2,
		Command: "/local/mortarbench --mortard /local/mortard --rounds 3 --out=/local/out --release /local/old"},
		samples)
	if err != nil {
		t.Fatal(err)
	}
	env, samples, err := ReadJSONLines(&saved)
	if err != nil {
		t.Fatal(err)
	}
	path := tempPage(t, name, text)
	if err := UpdatePage(path, env, samples); err != nil {
		t.Fatal(err)
	}
	page := readText(t, path)
	if err := UpdatePage(path, env, samples); err != nil || readText(t, path) != page {
		t.Errorf("a second update changed the page or failed: %v", err)
	}
	return page
}

func wantAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, want := range parts {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}

func TestUpdatePage_ClaimsOnlyClearDifferences(t *testing.T) {
	page := updated(t, "perf.md", "", comparedSamples())
	wantAll(t, page, "## Method", "## Latency", "Commit `abc`", "make bench ARGS='--rounds 3 --release EARLIER_MORTARD'",
		"| Publish 100 B, k/s | 40.0 (30.0-50.0) | 2.00x, better | 20.0 (10.0-29.0) |",
		"| Publish 100 B with keys, k/s | 11.0 (10.0-12.0) | 0.50x, worse |",
		"| Publish 1 KiB, k/s | 40.0 (20.0-50.0) | no clear difference |",               // the ranges overlap
		"| Publish 1 KiB, long run, k/s | 90.5 (90.0-91.0) | no clear difference |",     // too few rounds
		"three nodes, k/s | 91.0 (90.0-92.0) | no clear difference | 11.0 (10.0-12.0)‡", // Kafka was not warm
		"|---|\n| Publish 100 B, k/s | Kafka†: 20.0 | franz-go: 6.00 |\n"+
			"| Publish 100 B with keys, k/s | Kafka†: 22.0 | Go per message: 11.0 |\n\n",
		"Left out of this run: a backlog larger than memory, network delay")
	if strings.Contains(page, "target") || strings.Contains(page, "/local") {
		t.Errorf("the page has targets or local paths:\n%s", page)
	}
}

func TestUpdatePage_MarksOnlyClearLeadsInTheReadme(t *testing.T) {
	wantAll(t, updated(t, "README.md", readText(t, "../README.md"), comparedSamples()), "## Limits",
		"| Publish 100 B, k/s | **40.0** | 20.0 | - |", "| Publish 1 KiB, k/s | 40.0 | 20.0 | - |",
		"| Publish 1 KiB, three nodes, k/s | 91.0 | 11.0 | - |")
}

func TestUpdatePage_FillsThePageAboutFeatures(t *testing.T) {
	samples := []Sample{
		{Workload: "grants", Variant: withGrants, System: mortardName, Size: grantsSize, Round: 1, MsgsPerSec: 190e3},
		{Workload: "grants", Variant: fullRights, System: mortardName, Size: grantsSize, Round: 1, MsgsPerSec: 200e3},
		{Workload: "find", Variant: "index", System: mortardName, Size: findSize, Round: 1, MsgsPerSec: 1},
	}
	// The index has no row, because the run lacks the figure without it.
	wantAll(t, updated(t, "perf-features.md", readText(t, "../docs/perf-features.md"), samples),
		"Commit `abc`", "|---|\n| Grants | Publish 100 B, k/s | 190 | 200 |\n\n")
}

func TestUpdatePage_ChangesNothingWhenItFails(t *testing.T) {
	const text = "<!-- begin machine -->\n<!-- end machine -->\n<!-- begin features -->\nprose"
	for name, want := range map[string]string{
		"perf-features.md": "<!-- end features -->",
		"perf.md":          "lacks 3 rounds of kafka",
		"README.md":        "lacks 3 rounds of kafka",
	} {
		path := tempPage(t, name, text)
		err := UpdatePage(path, &Environment{}, rates(largeRow, mortardName, 1, 2, 3))
		if err == nil || !strings.Contains(err.Error(), want) || readText(t, path) != text {
			t.Errorf("%s: got %v and the page %q", name, err, readText(t, path))
		}
	}
}

func TestReadJSONLines_NamesTheBadLine(t *testing.T) {
	const header = `{"Environment":{}}` + "\n"
	for input, want := range map[string]string{"": "line 1", "{}": "line 1", header + `{"Workload":`: "line 2", header + header: "line 2"} {
		if _, _, err := ReadJSONLines(strings.NewReader(input)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error about %s", input, err, want)
		}
	}
}
