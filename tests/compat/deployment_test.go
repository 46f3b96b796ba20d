package compat

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience turns a hang into a failure. No test asserts on speed.
const patience = 2 * time.Minute

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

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
	fourShards = topology{"four shards", 1, 4}
	threeNodes = topology{"cluster", harness.ClusterSize, 2}
)

// A deployment is a standalone broker or a cluster. Its nodes keep their addresses and data when they restart as another version.
type deployment struct {
	t             *testing.T
	release       *version // the release under comparison, whose command line drives the deployment
	dir           string
	launched      *version // of the node that was launched last
	server, admin string
	kafka         []string // each node's Kafka address, if the release has that listener
	ws            []string // each node's WebSocket address
	config        map[string]any
	nodes         []*harness.Daemon
	cluster       *harness.Cluster // nil if standalone
	options       harness.Options  // of a standalone broker
}

// deploy starts version v, for a comparison with this release.
func (release *version) deploy(t *testing.T, top topology, v *version) *deployment {
	t.Helper()
	d := &deployment{t: t, release: release, dir: t.TempDir(), nodes: make([]*harness.Daemon, top.nodes)}
	// Small files roll over during a test. The long lease prevents unplanned elections on a busy machine.
	d.config = map[string]any{"shards": top.shards, "journal_file_bytes": 4 << 20, "segment_max_bytes": 1 << 20, "lease_ms": 5000, "quorum_timeout_ms": 10_000}
	for range top.nodes {
		d.ws = append(d.ws, harness.LastingAddr())
	}
	kafka := release.level >= feature.Kafka.Level
	if top.nodes == 1 {
		d.server, d.admin = harness.LastingAddr(), harness.LastingAddr()
		d.options = harness.Options{DataDir: filepath.Join(d.dir, "data"), Config: d.config, ClientAddr: d.server, AdminAddr: d.admin}
		if kafka {
			d.kafka = []string{harness.LastingAddr()}
			d.options.Kafka, d.options.KafkaAddr = true, d.kafka[0]
		}
	} else {
		c, err := harness.NewCluster(harness.ClusterOptions{Dir: d.dir, Config: d.config, Kafka: kafka})
		check(t, err)
		d.cluster, d.server, d.admin = c, c.Addrs(), c.AdminAddrs()
		if kafka {
			d.kafka = strings.Split(c.KafkaAddrs(), ",")
		}
	}
	t.Cleanup(d.close)
	d.startAll(v)
	return d
}

func (d *deployment) close() {
	for i, n := range d.nodes {
		if n == nil {
			continue
		}
		n.Kill()
		if err := n.Crashed(); err != nil {
			d.t.Errorf("node %d: %v", i, err)
		} else if d.t.Failed() {
			d.t.Logf("log of node %d:\n%s", i, n.Log())
		}
	}
}

// launch starts node i without waiting for it.
func (d *deployment) launch(i int, v *version) {
	d.t.Helper()
	d.config["listen_ws"], d.launched = d.ws[i], v
	if d.cluster != nil {
		d.cluster.Install(i, v.mortard)
		check(d.t, d.cluster.Launch(i))
		d.nodes[i] = d.cluster.Node(i)
		return
	}
	d.options.Binary = v.mortard
	n, err := harness.Launch(d.options)
	check(d.t, err)
	d.nodes[i] = n
}

func (d *deployment) startAll(v *version) {
	d.t.Helper()
	for i := range d.nodes {
		d.launch(i, v)
	}
	d.awaitHealthy()
}

// awaitHealthy also fails if a node has quarantined anything: a cluster would otherwise hide an unreadable format by resyncing.
func (d *deployment) awaitHealthy() {
	d.t.Helper()
	for i, n := range d.nodes {
		harness.Eventually(d.t, patience, func() error {
			check(d.t, n.Crashed())
			ok, state, err := n.Health()
			if err == nil && !ok {
				err = fmt.Errorf("node %d is unhealthy: %s", i, state)
			}
			return err
		})
	}
	// Running brokers remove files during the walk, so its errors mean nothing.
	fs.WalkDir(os.DirFS(d.dir), ".", func(path string, _ fs.DirEntry, _ error) error {
		if strings.Contains(path, "quarantine") {
			d.t.Fatalf("a node took its data for corrupt: %s", path)
		}
		return nil
	})
}

func (d *deployment) stop(i int) {
	d.t.Helper()
	check(d.t, d.nodes[i].Stop(harness.DefaultStopTimeout))
}

func (d *deployment) stopAll() {
	for _, i := range d.leaderLast() {
		d.stop(i)
	}
}

func (d *deployment) killAll() {
	for _, n := range d.nodes {
		n.Kill()
		check(d.t, n.Crashed())
	}
}

func (d *deployment) restart(i int, v *version) {
	d.t.Helper()
	d.stop(i)
	d.launch(i, v)
	d.awaitHealthy()
}

func (d *deployment) leader() int {
	d.t.Helper()
	if d.cluster == nil {
		return 0
	}
	i, err := d.cluster.Leader(bounded(d.t))
	check(d.t, err)
	return i
}

// leaderLast returns the nodes in the recommended order of a rolling restart.
func (d *deployment) leaderLast() (order []int) {
	leader := d.leader()
	for i := range d.nodes {
		order = append(order, (leader+1+i)%len(d.nodes))
	}
	return order
}

// cli runs a command of v's mortarmq. The command is split at spaces; whatever follows " < " is its standard input.
func (d *deployment) cli(v *version, command string) result {
	d.t.Helper()
	command, stdin, _ := strings.Cut(command, " < ")
	env := []string{"MORTAR_SERVER=" + d.server, "MORTAR_ADMIN=" + d.admin}
	return execute(d.t, env, stdin, v.mortarmq, strings.Fields("--timeout=1m "+command)...)
}

// get returns the body of one of the leader's admin routes.
func (d *deployment) get(route string) string {
	d.t.Helper()
	resp, err := (&http.Client{Timeout: patience}).Get("http://" + d.nodes[d.leader()].AdminAddr + route)
	check(d.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	check(d.t, err)
	return string(body)
}

func (d *deployment) dial() *client.Client {
	d.t.Helper()
	c, err := client.Dial(bounded(d.t), d.server, client.WithLogger(slog.New(slog.DiscardHandler)))
	check(d.t, err)
	d.t.Cleanup(func() { c.Close() })
	return c
}

// awaitGroup waits until a group has acknowledged and dead-lettered exactly these numbers of messages.
func (d *deployment) awaitGroup(topic, group string, acknowledged, dead uint64) {
	d.t.Helper()
	harness.Eventually(d.t, patience, func() error {
		g, err := d.nodes[d.leader()].GroupStats(topic, group)
		if err == nil && (g.Acknowledged != acknowledged || g.DLQ != dead) {
			err = fmt.Errorf("got %+v, want %d acknowledged and %d dead-lettered", g, acknowledged, dead)
		}
		return err
	})
}

// awaitStored waits until node i has exactly this number of messages of a topic.
func (d *deployment) awaitStored(i int, topic string, want uint64) {
	d.t.Helper()
	harness.Eventually(d.t, patience, func() error {
		n, err := d.nodes[i].Stored(topic)
		if err == nil && n != want {
			err = fmt.Errorf("node %d has %d messages of %s, want %d", i, n, topic, want)
		}
		return err
	})
}
