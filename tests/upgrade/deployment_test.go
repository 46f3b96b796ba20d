package upgrade

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

var bounded, check = site.Context, harness.Check

// A result is what a finished program reported.
type result struct {
	stdout, stderr string
	code           int
}

func execute(t *testing.T, env []string, stdin, program string, args ...string) result {
	t.Helper()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(bounded(t), program, args...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), strings.NewReader(stdin), &stdout, &stderr
	if err := cmd.Run(); cmd.ProcessState.ExitCode() < 0 {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return result{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

// output returns the standard output of a program that must have succeeded.
func (r result) output(t *testing.T) string {
	t.Helper()
	if r.code != 0 {
		t.Fatalf("exit code %d\n%s%s", r.code, r.stdout, r.stderr)
	}
	return r.stdout
}

type topology struct {
	name          string
	nodes, shards int
}

var (
	standalone = topology{"standalone", 1, 1}
	twoShards  = topology{"two shards", 1, 2}
	fourShards = topology{"four shards", 1, 4}
	threeNodes = topology{"cluster", harness.ClusterSize, 2}
	topologies = []topology{threeNodes, standalone, fourShards}
)

// endings are the ways in which a version leaves its data to the next.
var endings = map[string]func(*deployment){"stopped": (*deployment).stopAll, "killed": (*deployment).killAll}

// A deployment is a standalone broker or a cluster. Its nodes keep their addresses and data when they restart as another version.
type deployment struct {
	*site.Fixture
	t        *testing.T
	release  *version // the release under comparison
	tools    *version // whose command line and Go client write and check a dataset: at first the release
	launched *version // of the node that was launched last
	// repairing is set if the leader may begin a repair, during which it resets Kafka connections.
	repairing bool
	// restores counts how often a backup has replaced the data.
	restores int
}

// deploy starts version v, for a comparison with this release.
func (release *version) deploy(t *testing.T, top topology, v *version) *deployment {
	t.Helper()
	d := release.prepare(t, top)
	d.startAll(v)
	return d
}

// prepare returns a deployment whose nodes have not started.
func (release *version) prepare(t *testing.T, top topology) *deployment {
	t.Helper()
	return &deployment{t: t, release: release, tools: release, Fixture: site.Prepare(t, site.Options{
		Nodes: top.nodes, WebSocket: true,
		Kafka: release.level >= kafkaLevel, RocketMQ: release.level >= rocketMQLevel,
		Config: site.Config{"shards": top.shards, "segment_max_bytes": 1 << 20}, // segments roll over during a test
	})}
}

// launch starts node i without waiting for it.
func (d *deployment) launch(i int, v *version) {
	d.t.Helper()
	d.Nodes[i].Binary, d.launched = v.mortard, v
	if v == releases[0] {
		delete(d.Nodes[i].Config, "tail_bytes") // a default of the fixture that this release refuses
	}
	d.Launch(i)
}

func (d *deployment) startAll(v *version) {
	d.t.Helper()
	for i := range d.Nodes {
		d.launch(i, v)
	}
	d.awaitHealthy()
}

// awaitHealthy also fails if a node has quarantined anything: a cluster would otherwise hide an unreadable format by resyncing.
func (d *deployment) awaitHealthy() {
	d.t.Helper()
	d.AwaitHealthy()
	// Running brokers remove files during the walk, so its errors mean nothing.
	fs.WalkDir(os.DirFS(d.Site.Dir), ".", func(path string, _ fs.DirEntry, _ error) error {
		if strings.Contains(path, "quarantine") {
			d.t.Fatalf("a node took its data for corrupt: %s", path)
		}
		return nil
	})
}

func (d *deployment) stopAll() {
	for _, i := range d.leaderLast() {
		d.Stop(i)
	}
}

func (d *deployment) killAll() {
	d.Kill()
	check(d.t, d.Crashed())
}

func (d *deployment) restart(i int, v *version) {
	d.t.Helper()
	d.Stop(i)
	d.launch(i, v)
	d.awaitHealthy()
}

func (d *deployment) leader() int {
	d.t.Helper()
	if len(d.Nodes) == 1 {
		return 0
	}
	return d.Leader()
}

// leaderLast returns the nodes in the recommended order of a rolling restart.
func (d *deployment) leaderLast() (order []int) {
	leader := d.leader()
	for i := range d.Nodes {
		order = append(order, (leader+1+i)%len(d.Nodes))
	}
	return order
}

// cli runs a command of v's mortarmq. The command is split at spaces; whatever follows " < " is its standard input.
func (d *deployment) cli(v *version, command string) result {
	d.t.Helper()
	command, stdin, _ := strings.Cut(command, " < ")
	env := []string{"MORTAR_SERVER=" + d.Addrs(), "MORTAR_ADMIN=" + d.AdminAddrs()}
	return execute(d.t, env, stdin, v.mortarmq, strings.Fields("--timeout=1m "+command)...)
}

// get returns the body of one of the leader's admin routes.
func (d *deployment) get(route string) string {
	d.t.Helper()
	var body strings.Builder
	check(d.t, d.Node(d.leader()).Fetch(route, &body))
	return body.String()
}

func (d *deployment) dial() *client.Client {
	d.t.Helper()
	return site.Dial(d.t, d.Addrs())
}

// dialVersion1 connects to the leader with version 1 of the protocol, which every release speaks.
func (d *deployment) dialVersion1() *harness.Conn {
	d.t.Helper()
	conn, err := harness.Dial(d.Node(d.leader()).ClientAddr, "upgrade")
	check(d.t, err)
	d.t.Cleanup(func() { conn.Close() })
	return conn
}

// respond runs testdata/consumer with these arguments, which are split at spaces.
func (d *deployment) respond(args string) {
	d.t.Helper()
	program := d.tools.clientProgram(d.t, "consumer")
	execute(d.t, nil, "", program, strings.Fields("-server "+d.Addrs()+" "+args)...).output(d.t)
}

// awaitGroup waits until a group has acknowledged and dead-lettered exactly these numbers of messages.
func (d *deployment) awaitGroup(topic, group string, acknowledged, dead uint64) {
	d.t.Helper()
	await.Until(d.t, "group "+group+" has its counts", func() error {
		g, err := d.Node(d.leader()).GroupStats(topic, group)
		if err == nil && (g.Acknowledged != acknowledged || g.DLQ != dead) {
			err = fmt.Errorf("got %+v, want %d acknowledged and %d dead-lettered", g, acknowledged, dead)
		}
		return err
	})
}

// awaitStored waits until node i has exactly this number of messages of a topic.
func (d *deployment) awaitStored(i int, topic string, want uint64) {
	d.t.Helper()
	await.Until(d.t, "the messages are stored", func() error {
		n, err := d.Node(i).Stored(topic)
		if err == nil && n != want {
			err = fmt.Errorf("node %d has %d messages of %s, want %d", i, n, topic, want)
		}
		return err
	})
}
