package cli

import (
	"strings"
	"testing"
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
		"bench --duration 1s":           "needs --rate",
		"bench --rate 5 --messages 5":   "cannot be combined",
		"bench --rate NaN":              "--rate must be",
		"bench --rate 5 --duration 25h": "at most 24h",
		"doctor --duration 2h":          "at most 1h",
	} {
		wantError(t, d, 2, about, strings.Fields(args)...)
	}
}
