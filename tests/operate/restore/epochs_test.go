package restore

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	rules "github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness/epochs"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// lineage is a deployment that is restored again and again at the same addresses, and what it has told Kafka clients.
type lineage struct {
	*deployment
	restores   int
	statements []rules.Statement
}

// observe publishes a message, and requires that no epoch that the nodes state contradicts an earlier one. It returns
// the leader's.
func (l *lineage) observe() (epoch int32) {
	l.t.Helper()
	ctx := site.Context(l.t)
	c := dial(l.t, l.Addrs())
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	check(l.t, err)
	_, err = p.Send(ctx, client.Record{Value: []byte("order")})
	check(l.t, err)
	await.True(l.t, "a leader states its epoch", func() bool {
		for _, n := range l.Nodes {
			probe := epochs.Probe{Topic: "orders", Node: n.ID}
			check(l.t, probe.Dial(n.KafkaAddr))
			statements, err := probe.Survey(ctx, epochs.AllRecords)
			probe.Close()
			for _, s := range statements {
				s.Restores = l.restores
				l.statements = append(l.statements, s)
				if s.Kind == rules.Serves && err == nil {
					epoch = s.Epoch
				}
			}
		}
		return epoch > 0
	})
	if violations := rules.CheckEpochs(l.statements); len(violations) > 0 {
		l.t.Fatalf("after %d restores: %v", l.restores, violations)
	}
	return epoch
}

func (l *lineage) changeLeader() {
	if len(l.Nodes) == 1 {
		l.Restart()
	} else {
		l.Transfer((l.Leader() + 1) % len(l.Nodes))
	}
	l.observe()
}

func (l *lineage) backUp(flags string) (dir string) {
	dir = l.t.TempDir()
	l.cli("backup %s %s", dir, flags)
	return dir
}

// replace restores a backup on every node, the last of which gets lastFlags too.
func (l *lineage) replace(backup string, flags []string, lastFlags ...string) (epoch int32) {
	l.t.Helper()
	l.Kill()
	l.restores++
	for _, n := range l.Nodes {
		n.DataDir = filepath.Join(l.t.TempDir(), "data")
		own := slices.Clone(flags)
		if n.ID == len(l.Nodes)-1 {
			own = append(own, lastFlags...)
		}
		if len(l.Nodes) > 1 {
			own = append(own, "--node-id", fmt.Sprint(n.ID))
		}
		restore(l.t, backup, n.DataDir, own...)
		delete(n.Config, "shards")
	}
	l.start()
	return l.observe()
}

func TestEpochs_RiseThroughEveryKindOfRestore(t *testing.T) {
	t.Parallel()
	for name, nodes := range map[string]int{"standalone": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := &lineage{deployment: prepare(t, nodes).start()}
			l.cli("topics create orders --partitions 1")
			l.observe()

			t.Log("the source goes on after the backup")
			began := time.Now()
			first := l.backUp("")
			l.changeLeader()
			l.changeLeader()
			l.replace(first, nil)

			t.Log("the same backup again, once it is twice as old")
			time.Sleep(time.Since(began))
			l.replace(first, nil)

			t.Log("a final backup of the restored data, with more shards")
			final := l.backUp("--final")
			epoch := l.replace(final, []string{"--shards=4"})

			t.Log("the first backup after those, with an epoch that only one node is given")
			l.replace(first, nil, fmt.Sprint("--above-epoch=", epoch+5000))
		})
	}
}

func TestEpochs_AnEmptyNodeJoinsAtTheHighestRestoredOne(t *testing.T) {
	t.Parallel()
	l := &lineage{deployment: newCluster(t).start()}
	l.cli("topics create orders --partitions 1")
	backup := l.backUp("")
	_, stderr := run(t, 2, restoreArgs(backup, t.TempDir(), "--above-epoch=1000001")...)
	wantText(t, stderr, "at most 1000000")
	if epoch := l.replace(backup, []string{"--above-epoch=1000000"}); epoch <= 1_000_000 {
		t.Errorf("the leader has epoch %d", epoch)
	}
	follower := (l.Leader() + 1) % len(l.Nodes)
	l.Kill(follower)
	l.Nodes[follower].DataDir = filepath.Join(t.TempDir(), "data")
	l.start()
	l.Transfer(follower)
	l.observe()
}
