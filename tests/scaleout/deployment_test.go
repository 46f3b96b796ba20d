//go:build interop

package scaleout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// patience bounds every wait. It only ends a test that hangs.
const patience = 3 * time.Minute

// bin holds mortard, mortarmq and mortarctl.
var bin = os.Getenv(harness.BinariesVariable)

func TestMain(m *testing.M) {
	if bin == "" {
		dir, err := os.MkdirTemp("", "scaleout-")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		if out, err := exec.Command("go", "build", "-o", dir+"/", "../../cmd/...").CombinedOutput(); err != nil {
			panic(fmt.Sprintf("%v\n%s", err, out))
		}
		bin = dir
	}
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(50 * time.Millisecond) {
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("gave up waiting until %s", what)
		}
	}
}

// process is a program that ends with the test.
type process struct {
	*exec.Cmd
	log string
}

func start(t *testing.T, program string, args ...string) *process {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	defer log.Close()
	p := &process{exec.Command(program, args...), log.Name()}
	p.Stdout, p.Stderr, p.SysProcAttr = log, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, p.Start())
	t.Cleanup(func() {
		if p.kill(); t.Failed() {
			text := p.output()
			t.Logf("%s:\n%s", program, text[max(0, len(text)-4096):])
		}
	})
	return p
}

func (p *process) kill() {
	_ = p.Process.Kill()
	_ = p.Wait()
}

func (p *process) output() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

func findEtcd(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("etcd")
	if err != nil {
		t.Fatalf("%v; run 'make etcd' and put bin/ on PATH", err)
	}
	return path
}

// etcd is an etcd member that keeps its addresses across restarts.
type etcd struct {
	*process
	t          *testing.T
	addr, dir  string
	scheme     string
	extraFlags []string

	name, peerURL string
	cluster       string // the value of --initial-cluster; empty for a single member
}

func newEtcd(t *testing.T) *etcd {
	return &etcd{t: t, addr: harness.LastingAddr(), dir: filepath.Join(t.TempDir(), "etcd"), name: "default", peerURL: "http://" + harness.LastingAddr()}
}

func (e *etcd) start() *etcd {
	url, peer := cmp.Or(e.scheme, "http")+"://"+e.addr, e.peerURL
	e.process = start(e.t, findEtcd(e.t), append([]string{
		"--name", e.name, "--data-dir", e.dir, "--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", cmp.Or(e.cluster, e.name+"="+peer),
	}, e.extraFlags...)...)
	return e
}

// ctl runs mortarctl with the same connection flags each time.
type ctl struct {
	t     *testing.T
	flags []string
}

func (c ctl) controller(flags ...string) *process {
	return start(c.t, filepath.Join(bin, "mortarctl"), slices.Concat([]string{"run"}, c.flags, flags)...)
}

// try returns the standard output, followed by standard error if the exit code is not 0. Flags in line override the usual ones.
func (c ctl) try(line string) (output string, code int) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), filepath.Join(bin, "mortarctl"), c.flags...)
	cmd.Args = append(cmd.Args, strings.Fields(line)...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out) + string(exit.Stderr), exit.ExitCode()
	}
	check(c.t, err)
	return string(out), 0
}

// want runs a command until it has this exit code and prints part. Commands may be repeated, and a loaded machine can make one time out.
func (c ctl) want(line string, code int, part string) string {
	c.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		out, got := c.try(line)
		if got == code && strings.Contains(out, part) {
			return out
		}
		if got == 2 || got == 4 || time.Now().After(deadline) {
			c.t.Fatalf("mortarctl %s: exit code %d, want %d and %q:\n%s", line, got, code, part, out)
		}
	}
}

// wantUnlisted checks that a topic or group is gone. The output of its removal cannot tell, because a repeated command prints not_found.
func (c ctl) wantUnlisted(kind, name string) {
	c.t.Helper()
	if out := c.want(kind+" list", 0, ""); strings.Contains("\n"+out, "\n"+name+"\t") {
		c.t.Fatalf("mortarctl %s list still has %s:\n%s", kind, name, out)
	}
}

func (c ctl) do(line string) {
	c.t.Helper()
	c.want(line, 0, "")
}

func (c ctl) add(groups ...*harness.ReplicaGroup) {
	c.t.Helper()
	for _, g := range groups {
		c.do("groups add " + g.Name + " --server " + g.Addr())
	}
}

func startGroups(t *testing.T, count int, clustered bool) harness.Groups {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	groups, err := harness.StartGroups(ctx, harness.GroupsOptions{
		Binary: filepath.Join(bin, "mortard"), Dir: t.TempDir(), Count: count, Clustered: clustered, Config: map[string]any{"journal_file_bytes": 20 << 20},
	})
	check(t, err)
	t.Cleanup(groups.Close)
	return groups
}

func dial(t *testing.T, g *harness.ReplicaGroup) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), g.Addr())
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}
