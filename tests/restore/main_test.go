package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// mortard and mortarmq are the binaries, built once.
var mortard, mortarmq string

func TestMain(m *testing.M) {
	harness.Main(m, harness.Programs{Mortard: &mortard, CLI: &mortarmq, Race: harness.Race})
}

// patience turns a hang into a failure. No test asserts on speed.
const patience = 3 * time.Minute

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

// run runs mortarmq and returns what it wrote; the exit code must be code.
func run(t *testing.T, code int, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	cmd := exec.CommandContext(bounded(t), mortarmq, append([]string{"--timeout=2m"}, args...)...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != code {
		t.Fatalf("%s: %v, want exit code %d\n%s%s", cmd, err, code, &out, &errs)
	}
	return out.String(), errs.String()
}

func wantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(got, w) {
			t.Errorf("%q is missing in:\n%s", w, got)
		}
	}
}

// restored is what restore prints.
type restored struct {
	ClusterID string `json:"cluster_id"`
	Copied    int64  `json:"copied_bytes"`
	Kept      int64  `json:"kept_bytes"`
}

func restoreArgs(backup, dataDir string, flags ...string) []string {
	return append([]string{"restore", backup, "--data-dir", dataDir, "--journal-file-bytes=4MiB", "--json"}, flags...)
}

func restore(t *testing.T, backup, dataDir string, flags ...string) (r restored) {
	t.Helper()
	out, _ := run(t, 0, restoreArgs(backup, dataDir, flags...)...)
	check(t, json.Unmarshal([]byte(out), &r))
	return r
}

// refused runs a restore that must fail, and returns its message.
func refused(t *testing.T, backup, dataDir string, flags ...string) string {
	t.Helper()
	_, stderr := run(t, 1, restoreArgs(backup, dataDir, flags...)...)
	return stderr
}

// config has small files that roll over during a test.
func config() map[string]any {
	return map[string]any{"shards": 2, "journal_file_bytes": 4 << 20, "segment_max_bytes": 64 << 10}
}

// site is a standalone broker or a cluster.
type site struct {
	t             *testing.T
	server, admin string
	nodes         func() []*harness.Daemon
}

// standalone is a broker that keeps its addresses when it restarts.
type standalone struct {
	site
	options harness.Options
	daemon  *harness.Daemon
}

func newStandalone(t *testing.T) *standalone {
	s := &standalone{site: site{t: t, server: harness.LastingAddr(), admin: harness.LastingAddr()}}
	s.nodes = func() []*harness.Daemon { return []*harness.Daemon{s.daemon} }
	s.options = harness.Options{
		Binary: mortard, DataDir: filepath.Join(t.TempDir(), "data"), Config: config(), ClientAddr: s.server, AdminAddr: s.admin, Kafka: true,
	}
	return s
}

func (s *standalone) start() *standalone {
	s.t.Helper()
	d, err := harness.Start(bounded(s.t), s.options)
	check(s.t, err)
	s.t.Cleanup(d.Kill)
	s.daemon = d
	return s
}

func (s *standalone) stop() { check(s.t, s.daemon.Stop(harness.DefaultStopTimeout)) }

type cluster struct {
	site
	*harness.Cluster
}

func newCluster(t *testing.T) *cluster {
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: mortard, Dir: t.TempDir(), Config: config(), Kafka: true})
	check(t, err)
	t.Cleanup(func() { c.EndScenario(t) })
	nodes := func() []*harness.Daemon { return []*harness.Daemon{c.Node(0), c.Node(1), c.Node(2)} }
	return &cluster{site{t, c.Addrs(), c.AdminAddrs(), nodes}, c}
}

func (c *cluster) restore(backup string, node int, flags ...string) restored {
	c.t.Helper()
	return restore(c.t, backup, c.DataDir(node), append(flags, "--node-id", strconv.Itoa(node))...)
}

// start launches these nodes and waits until all three are healthy.
func (c *cluster) start(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		check(c.t, c.Launch(i))
	}
	check(c.t, c.AwaitHealthy(bounded(c.t)))
}

// log returns everything that a node has logged in all its lives.
func (c *cluster) log(node int) string {
	text, err := os.ReadFile(c.DataDir(node) + ".log")
	check(c.t, err)
	return string(text)
}

func (c *cluster) awaitLog(node int, text string) {
	c.t.Helper()
	harness.Eventually(c.t, patience, func() error {
		if log := c.log(node); !strings.Contains(log, text) {
			return fmt.Errorf("node %d has not logged %q:\n%s", node, text, log)
		}
		return nil
	})
}

// cli runs a command, which is split at spaces, and returns its output.
func (s *site) cli(format string, args ...any) string {
	s.t.Helper()
	out, _ := run(s.t, 0, append(strings.Fields(fmt.Sprintf(format, args...)), "--server", s.server, "--admin", s.admin)...)
	return out
}

func dial(t *testing.T, addrs string) *client.Client {
	t.Helper()
	c, err := client.Dial(bounded(t), addrs, client.WithLogger(slog.New(slog.DiscardHandler)), client.WithBackoff(20*time.Millisecond, 200*time.Millisecond))
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// onAnyNode retries attempt on every node until it succeeds on one.
func (s *site) onAnyNode(attempt func(*harness.Daemon) error) {
	s.t.Helper()
	harness.Eventually(s.t, patience, func() (err error) {
		for _, d := range s.nodes() {
			if err = attempt(d); err == nil {
				break
			}
		}
		return err
	})
}
