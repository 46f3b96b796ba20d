package bench

import (
	"bytes"
	"encoding/xml"
	"os"
	"path/filepath"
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

func tempPage(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "perf.md")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestUpdatePage_FillsTheManualFromSavedResults(t *testing.T) {
	var saved bytes.Buffer
	err := WriteJSONLines(&saved, &Environment{Commit: "abc", Command: "/local/mortarbench --mortard /local/mortard --rounds 3 --out=/local/out"},
		append(testSamples(),
			Sample{Workload: "publish", System: "nsq-default", Size: 100, Round: 1, MsgsPerSec: 9000},
			Sample{Workload: "publish-sync", System: "rabbitmq", Durable: true, Size: kib, Round: 1, Latency: &Quantiles{P50: 500, P99: 200}}))
	if err != nil {
		t.Fatal(err)
	}
	env, samples, err := ReadJSONLines(&saved)
	if err != nil {
		t.Fatal(err)
	}
	path := tempPage(t, readText(t, "../docs/perf.md"))
	if err := UpdatePage(path, env, samples); err != nil {
		t.Fatal(err)
	}
	page := readText(t, path)
	for _, want := range []string{
		"## Method", "Commit `abc`", "make bench ARGS='--rounds 3'",
		"| mortard | 2.00 (1.00-3.00) |",
		"|---|\n| 100 B, k/s | 2.00 | - | nsq-default†: 9.00 |\n| Publish p99, ms | 0.30 | rabbitmq: 0.20 | - |\n\n",
		"| publish 100B / redis-always | 2.00 | >= 2.5 |",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("%q is missing in:\n%s", want, page)
		}
	}
	if err := UpdatePage(path, env, samples); err != nil || readText(t, path) != page {
		t.Errorf("a second update changed the page or failed: %v", err)
	}

	var chart struct {
		Lines []struct {
			Points string `xml:"points,attr"`
		} `xml:"polyline"`
	}
	if err := xml.Unmarshal([]byte(readText(t, filepath.Join(filepath.Dir(path), "perf-latency.svg"))), &chart); err != nil {
		t.Fatal(err)
	}
	// The axis spans 0.1 to 10 ms at 140 pixels a decade, so 0.3 ms is at 330 - 140 log10(3).
	if len(chart.Lines) != 2 || !strings.HasPrefix(chart.Lines[0].Points, "80.0,263.2 ") {
		t.Errorf("the chart has the lines %v", chart.Lines)
	}
}

func TestUpdatePage_LeavesAPageWithoutMarkersUnchanged(t *testing.T) {
	const text = "<!-- begin machine -->\n<!-- end machine -->\n<!-- begin batches -->\nprose"
	path := tempPage(t, text)
	err := UpdatePage(path, &Environment{}, testSamples())
	if err == nil || !strings.Contains(err.Error(), "<!-- end batches -->") || readText(t, path) != text {
		t.Errorf("got %v and the page %q", err, readText(t, path))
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
