package restore

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestRestoredNode_ContinuesAloneWithoutReportingDamage(t *testing.T) {
	t.Parallel()
	_, backup := smallBackup(t)
	target, peer := newStandalone(t), harness.LastingAddr()
	restore(t, backup, target.Nodes[0].DataDir, "--node-id=0")
	config := target.Nodes[0].Config
	config["node_id"], config["listen_peer"] = 0, peer
	config["peers"] = []map[string]any{{"node_id": 0, "addr": peer, "client_addr": target.Addrs()}}
	target.Nodes[0].Kafka = false
	target.start().cli("pub a second")
	target.wantValues("a", "first", "second")
	log, err := os.ReadFile(target.Nodes[0].DataDir + ".log")
	check(t, err)
	wantText(t, string(log), "event=cluster.continuing_alone")
	if strings.Contains(string(log), "event=cluster.survivor_suspect") {
		t.Errorf("the node took its data for damaged:\n%s", log)
	}
}
