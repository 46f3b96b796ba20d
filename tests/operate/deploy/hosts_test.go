//go:build interop

package deploy

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// network is a set of simulated hosts that reach only each other. Each has its own network, processes and mounts, with
// private copies of the directories that an installation changes. testdata/host has what stands in for ssh and systemd.
type network struct {
	t     *testing.T
	dir   string
	hosts map[string]*host
	first *host // has the bridge
}

type host struct {
	*network
	name, ip string
	pid      string // of a process in its namespaces
}

func newNetwork(t *testing.T, names ...string) *network {
	testsize.Invasive(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can create namespaces")
	}
	n := &network{t: t, dir: t.TempDir(), hosts: map[string]*host{}}
	table := "127.0.0.1 localhost\n"
	for i, name := range names {
		n.hosts[name] = &host{network: n, name: name, ip: fmt.Sprint("192.0.2.", i+1)}
		table += n.hosts[name].ip + " " + name + "\n"
	}
	check(t, os.WriteFile(filepath.Join(n.dir, "hosts"), []byte(table), 0o644))
	scripts := os.DirFS(filepath.Join(doctest.Root(t), "tests/operate/deploy/testdata/host"))
	check(t, os.CopyFS(filepath.Join(n.dir, "bin"), scripts))
	n.first = n.hosts[names[0]]
	for i, name := range names {
		h := n.hosts[name]
		h.boot()
		if h == n.first {
			h.run("ip link add eth0 type bridge")
		} else {
			n.first.run(fmt.Sprintf("ip link add port%d master eth0 up type veth peer name eth0 netns %s", i, h.pid))
		}
		h.run("ip link set lo up; ip address add " + h.ip + "/24 dev eth0; ip link set eth0 up")
	}
	return n
}

// boot starts the host's first process. When that ends with the test, the kernel ends the host's services too.
func (h *host) boot() {
	t, dir := h.t, filepath.Join(h.dir, h.name)
	cmd := exec.Command(filepath.Join(h.dir, "bin", "boot"), dir)
	cmd.Env, cmd.Stderr = h.environ(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS,
	}
	power, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	t.Cleanup(func() {
		_, _ = power.Close(), cmd.Wait()
		if log, err := os.ReadFile(filepath.Join(dir, "var/upper/log/mortarmq.log")); err == nil && t.Failed() {
			t.Logf("the log of %s:\n%s", h.name, log)
		}
	})
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "booted\n" {
		t.Fatalf("%s did not boot", h.name)
	}
	h.pid = fmt.Sprint(cmd.Process.Pid)
	check(t, os.WriteFile(dir+".pid", []byte(h.pid), 0o644))
}

// environ keeps the brokers small, and a busy machine from causing a failover.
func (n *network) environ() []string {
	return []string{
		"PATH=" + n.dir + "/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/var/home", "NETWORK=" + n.dir,
		"MORTAR_JOURNAL_FILE_BYTES=4MiB", "MORTAR_TAIL_BYTES=4MiB", "MORTAR_SHARDS=1",
		"MORTAR_LEASE_MS=5000", "MORTAR_QUORUM_TIMEOUT_MS=30000",
	}
}

// run runs a script in root's home directory on the host, and returns its output. That must contain the text of each
// "# =>" comment.
func (h *host) run(script string) string {
	h.t.Helper()
	cmd := exec.CommandContext(site.Context(h.t), filepath.Join(h.dir, "bin", "ssh"), "root@"+h.name, script)
	cmd.Env, cmd.WaitDelay = h.environ(), await.Limit
	out := mustRun(h.t, cmd)
	for line := range strings.Lines(script) {
		want, ok := strings.CutPrefix(strings.TrimSpace(line), "# => ")
		if ok && !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			h.t.Fatalf("%s\ndid not print %q:\n%s", script, want, out)
		}
	}
	return out
}

// dial connects from the host to another one of the network.
func (h *host) dial(ctx context.Context, _, addr string) (conn net.Conn, err error) {
	name, port, _ := net.SplitHostPort(addr)
	if h.hosts[name] == nil {
		return nil, fmt.Errorf("%s is not in the test's network", addr)
	}
	namespace, err := os.Open("/proc/" + h.pid + "/ns/net")
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(h.hosts[name].ip, port))
		}
	}()
	<-done
	return conn, err
}
