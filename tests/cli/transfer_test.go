package cli

import (
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

func TestCLI_LeaderTransfer(t *testing.T) {
	t.Parallel()
	wantError(t, start(t), 4, "standalone broker", "leader", "transfer", "0")

	c := site.Start(t, site.Options{Nodes: 3})
	c.AwaitFeatures()
	node := strconv.Itoa((c.Leader() + 1) % harness.ClusterSize)
	all := &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}
	out := run(t, all, 0, "", "leader", "transfer", node, "--timeout", "1m")
	if !strings.HasPrefix(out, node+"\t") || !strings.HasSuffix(out, "\ttrue\n") {
		t.Errorf("a transfer to node %s prints %q", node, out)
	}
}
