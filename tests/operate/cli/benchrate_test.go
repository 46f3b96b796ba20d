package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestCLI_BenchAtAFixedRate(t *testing.T) {
	t.Parallel()
	d := start(t)
	columns := strings.Fields(run(t, d, 0, "", "bench", "--rate", "500", "--duration", "100ms"))
	if len(columns) != 10 || columns[1] != "50" || columns[5] != "0" || columns[6] == "0.000" {
		t.Errorf("got %q, want 50 messages, no failure and their latency", columns)
	}
	wantOutput(t, run(t, d, 0, "", "topics", "list"), "")
	for args, about := range map[string]string{
		"bench --duration 1s":               "needs --rate",
		"bench --rate 5 --messages 5":       "cannot be combined",
		"bench --rate NaN":                  "--rate must be",
		"bench --rate 5 --duration 25h":     "at most 24h",
		"bench --consume":                   "needs --rate",
		"bench --rate 5 --consume --size 7": "at least 8",
		"bench --rate 5 --report x":         "cannot be combined",
		"bench --kafka-config a=b":          "needs --kafka",
		"bench --kafka 127.0.0.1:x":         "host:port",
		"bench --kafka 127.0.0.1:65536":     "host:port",
		"doctor --duration 2h":              "at most 1h",
	} {
		wantError(t, d, 2, about, strings.Fields(args)...)
	}
	_, refusal := runBoth(t, d, 2, "", "bench", "--rate", "5", "--consume", "--size", "1GiB")
	if !strings.Contains(refusal, "--size must be") || strings.Contains(refusal, "--messages") {
		t.Errorf("a large --size is refused with %s", refusal)
	}
}

func TestCLI_BenchMeasuresDelivery(t *testing.T) {
	t.Parallel()
	d := start(t)
	columns := strings.Fields(run(t, d, 0, "", "bench", "--rate", "500", "--duration", "100ms", "--consume"))
	if len(columns) != 20 || columns[10] != "deliver" || columns[11] != "50" || columns[16] == "0.000" {
		t.Errorf("got %q, want a second row with 50 deliveries and their latency", columns)
	}
	dir := filepath.Join(t.TempDir(), "new")
	rows := run(t, d, 0, "", "bench", "--report", dir, "--messages", "10", "--duration", "50ms")
	page, err := os.ReadFile(filepath.Join(dir, "report.html"))
	if err != nil || !strings.Contains(rows, "deliver\t50\t") || !strings.Contains(string(page), "<svg") {
		t.Errorf("got the rows %q, %v and the page %s", rows, err, page)
	}
	if strings.Contains(string(page), "INTERRUPTED") || strings.Contains(string(page), "INCOMPLETE") {
		t.Errorf("a complete report is marked: %s", page)
	}
	wantOutput(t, run(t, d, 0, "", "topics", "list"), "")
}

func TestCLI_AnInterruptedBenchMarksItsReport(t *testing.T) {
	t.Parallel()
	d, dir := start(t), t.TempDir()
	bench := launch(t, d, "bench", "--report", dir, "--topic", "b", "--messages", "10", "--duration", "1h")
	await.True(t, "the run at a fixed rate has begun", func() bool {
		g, err := d.GroupStats("b", "bench")
		return err == nil && g.Published > 10 // more than the run at full speed has
	})
	harness.Check(t, bench.Process.Signal(os.Interrupt))
	code, said := bench.end(t)
	page, err := os.ReadFile(filepath.Join(dir, "report.html"))
	if code != 1 || err != nil || !strings.Contains(string(page), "INTERRUPTED") {
		t.Errorf("exit code %d, %s, %v and the page %s", code, said, err, page)
	}
}
