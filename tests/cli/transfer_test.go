package cli

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestCLI_LeaderTransfer(t *testing.T) {
	t.Parallel()
	wantError(t, start(t, filepath.Join(t.TempDir(), "data")), 4, "standalone broker", "leader", "transfer", "0")

	c, err := harness.NewCluster(harness.ClusterOptions{Binary: mortard, Dir: t.TempDir(), Config: map[string]any{"journal_file_bytes": 4 << 20}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	// On a busy machine a node may be refused for a while, or win an election by itself.
	var out []byte
	for attempt := range 30 {
		node := strconv.Itoa(attempt % harness.ClusterSize)
		out, err = exec.CommandContext(t.Context(), mortarmq, "leader", "transfer", node, "--server", c.Addrs(), "--timeout", "1m").Output()
		if err == nil && strings.HasSuffix(string(out), "\ttrue\n") {
			wantOutput(t, pickColumns(string(out), 0), node+"\n")
			return
		}
	}
	t.Fatalf("the leadership never moved; the last attempt printed %q: %v", out, err)
}
