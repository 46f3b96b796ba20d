package remedies

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// The remedies share a cluster, because it takes a lease to form. Each is applied to node 0, which then leads.
func TestCluster_RemediesKeepFreshAndDelayedMessages(t *testing.T) {
	t.Parallel()
	b := prepare(t, 3)
	b.fill(func() {})
	if _, stderr, code := b.run("", "broker accept-clock"); code != 4 || !strings.Contains(stderr, "nodes agree") {
		t.Errorf("accept-clock in a cluster: exit status %d: %s", code, stderr)
	}
	for _, remedy := range []func(*broker){deleteLeftovers, replaceShard, replaceNode} {
		b.Stop(0)
		remedy(b)
		b.rejoin()
		b.Transfer(0)
		b.verify()
	}

	restoreCluster(b)
	b.Transfer(0)
	b.verify()

	// Two nodes are lost.
	b.Kill()
	b.Nodes = b.Nodes[:1]
	b.Site.Groups[0].Nodes = b.Nodes
	b.Join(0, nil)
	b.verify()
	if got := b.cli("", "broker accept-clock"); !strings.HasPrefix(got, "unchanged\t0\t") {
		t.Errorf("accept-clock in a cluster of one printed %q", got)
	}
}

func (b *broker) rejoin() {
	b.Start()
	b.cli("", "cluster status --wait")
}

func restoreCluster(b *broker) {
	b.cli("", "backup "+b.path("../backup"))
	b.Kill()
	for id, node := range b.Nodes {
		b.shell(fmt.Sprintf("rm -r %s/*; mortarmq restore ../backup --data-dir %[1]s --node-id %d", node.DataDir, id))
	}
	b.rejoin()
}

func replaceNode(b *broker) { b.remove("*") }

func replaceShard(b *broker) { b.remove("shard-1/*") }

// deleteLeftovers plants the files that a repair or a failed join leaves, and deletes them from the running node.
func deleteLeftovers(b *broker) {
	const (
		kept   = "topics/2/kept-0-00000000000000000001-0-1.mqs"
		rounds = "journal/0/quarantine-1-1"
		joined = "kafka-member.json"
	)
	b.write(kept, b.read(b.glob(ordersDir + "/*.mqs")[0]))
	b.damage(kept)
	b.write(rounds+"/journal-000001.mmj", b.read(b.glob("journal/0/*.mmj")[0]))
	b.shell("mkdir quarantine-1; cp -a topics metadata quarantine-1/")
	b.write(joined, []byte("{}"))
	b.rejoin()
	await.True(b.t, "the node reports the kept segment", func() bool {
		return strings.Contains(b.Node(0).Log(), "storage.kept_segment_stays")
	})
	for _, name := range []string{kept, rounds, joined, "quarantine-1"} {
		b.remove(name)
	}
	b.Stop(0)
}
