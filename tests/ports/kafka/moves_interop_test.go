//go:build interop

package kafka

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// With seed 2, the leader is on the host that the guide stops first, and then on the one that it starts last.
var moveSeed = flag.Int("moves.seed", 2, "selects the old and the new leader of TestInteropMoves")

const leaderPairs = harness.ClusterSize * harness.ClusterSize

// dataMove is a way in which a cluster gets its data. An import must come first, because it starts the clients.
type dataMove struct {
	name string
	run  func(*movingCluster)
}

var (
	byImport      = dataMove{"an import", (*movingCluster).importTopic}
	byShardsGuide = dataMove{"the guide to adding shards", (*movingCluster).addShards}
	byFinalBackup = dataMove{"a restore of a final backup", (*movingCluster).restoreFinalBackup}
	byOlderBackup = dataMove{"a restore of an older backup", (*movingCluster).restoreOlderBackup}
)

// The source of the import is a restored MortarMQ, whose epochs are far above those of the new cluster.
func TestSoakMoves_FromARestoredBroker(t *testing.T) {
	t.Parallel()
	source := startBroker(t, nil)
	source.move()
	moveWithClients(t, startLibraries(t), source.addr, *moveSeed%leaderPairs, byImport, byShardsGuide, byOlderBackup)
}

func TestSoakMoves_WithEachNodeAsTheOldAndTheNewLeader(t *testing.T) {
	apache, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
		"group.share.heartbeat.interval.ms": "500", "group.share.min.heartbeat.interval.ms": "500",
	})
	check(t, err)
	t.Cleanup(apache.Stop)
	libraries := startLibraries(t)
	for pair := range leaderPairs {
		passed := t.Run(fmt.Sprint("pair", pair), func(t *testing.T) {
			moveWithClients(t, libraries, apache.Addr, pair, byImport, byShardsGuide, byFinalBackup, byOlderBackup)
		})
		if !passed {
			return // the clients still run
		}
	}
}

// movingCluster replaces its data in several ways. Each time, the leader is one given node before and another after.
type movingCluster struct {
	*shardsGuide
	traffic              *movingTraffic
	oldLeader, newLeader int
}

func moveWithClients(t *testing.T, libraries []*clientLibrary, source string, pair int, moves ...dataMove) {
	c := &movingCluster{
		shardsGuide: startOnGuideHosts(t), traffic: newMovingTraffic(t, libraries, source, fmt.Sprint("orders", pair)),
		oldLeader: pair / harness.ClusterSize, newLeader: pair % harness.ClusterSize,
	}
	c.launch = c.launchRestored
	for _, step := range moves {
		t.Logf("%s, from node %d to node %d", step.name, c.oldLeader, c.newLeader)
		began := time.Now()
		c.Transfer(c.oldLeader)
		step.run(c)
		c.traffic.verify()
		t.Logf("all clients have continued after %v", time.Since(began).Round(time.Second))
	}
	c.traffic.stop(allRoles...)
}

// electAgain makes a node the leader in a new epoch.
func (c *movingCluster) electAgain(id int) {
	if c.Leader() == id {
		c.Transfer((id + 1) % len(c.Nodes))
	}
	c.Transfer(id)
}

// importTopic follows the guide, which has the clients stop for the switch. They resume with records of earlier epochs.
func (c *movingCluster) importTopic() {
	page, only := newImportPage(c.t, c.traffic.servers, c.KafkaAddrs()), "--topic "+c.traffic.topic
	source := newImportSide(c.t, c.traffic.servers)
	c.traffic.start(allRoles...)
	c.traffic.verify()
	copying, err := site.StartProcess(page.command(copyBlock, only), filepath.Join(c.t.TempDir(), "import.log"))
	check(c.t, err)
	copying.Dismiss()
	copying.EndWith(c.t)
	awaitImportLog(c.t, copying, "caught up")
	c.electAgain(c.newLeader)
	c.traffic.stop(consumerRole, workerRole)
	c.traffic.awaitProducers()
	c.traffic.stop(producerRole)
	source.awaitEmptyGroups()
	page.expect(0, "finish", "--watch 10ms "+only)
	c.electAgain(c.newLeader)
	c.traffic.servers = c.KafkaAddrs()
	c.traffic.start(allRoles...)
}

func (c *movingCluster) addShards() {
	for _, step := range c.steps {
		check(c.t, c.try(step))
	}
	c.wantFourShards()
}

func (c *movingCluster) restoreFinalBackup() { c.restore(c.backUp("--final")) }

// restoreOlderBackup loses messages and epochs. The topic gets a new id, so only the clients keep running that the
// manual does not ask to restart.
func (c *movingCluster) restoreOlderBackup() {
	safe := c.traffic.acknowledged()
	backup := c.backUp("")
	c.electAgain(c.oldLeader)
	c.traffic.awaitProducers()
	c.traffic.stop(consumerRole, workerRole)
	franzGo := c.traffic.only("franz-go")
	franzGo.stop(producerRole)
	c.restore(backup)
	franzGo.start(producerRole)
	c.traffic.awaitProducers()
	c.traffic.excuseAllBut(safe)
	c.traffic.start(consumerRole, workerRole)
}

func (c *movingCluster) backUp(flags string) (dir string) {
	dir = c.t.TempDir()
	check(c.t, c.try(fmt.Sprint("mortarmq backup ", dir, " ", flags)))
	return dir
}

func (c *movingCluster) restore(backup string) {
	c.Kill()
	for _, n := range c.Nodes {
		check(c.t, os.RemoveAll(n.DataDir))
		harness.Run(c.t, site.Program(c.t, "mortarmq"), "restore", backup, "--data-dir", n.DataDir,
			"--node-id", fmt.Sprint(n.ID), "--journal-file-bytes", "4MiB")
	}
	for id := range c.Nodes {
		c.launchRestored(id)
	}
}

// launchRestored starts the nodes so that newLeader wins the first election. That needs the votes of all three, so it
// is enough that the other two do not reach each other until then.
func (c *movingCluster) launchRestored(id int) {
	nobody := harness.LastingAddr()
	c.Nodes.Join(id, func(from, to int, addr string) string {
		if from != c.newLeader && to != c.newLeader {
			return nobody
		}
		return addr
	})
	c.Launch(id)
	if id < len(c.Nodes)-1 {
		return
	}
	if leader := c.Leader(); leader != c.newLeader {
		c.t.Fatalf("node %d was elected", leader)
	}
	for id, n := range c.Nodes {
		c.Nodes.Join(id, nil)
		check(c.t, n.EditConfig(func(config map[string]any) { config["peers"] = n.Config["peers"] }))
	}
	c.AwaitHealthy()
}
