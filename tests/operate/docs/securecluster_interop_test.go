//go:build interop

package docs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const secureHosts = 3

// secureCluster is three brokers with the files of cluster init, under the manual's host names and ports. It needs a
// network and mount namespace of its own. Its shell has the administrator's context.
type secureCluster struct{ *shell }

// initSecureCluster writes the cluster's files. Users can be added before it starts.
func initSecureCluster(t *testing.T) secureCluster {
	t.Helper()
	if !rocketclients.Isolated() {
		t.Fatal(rocketclients.ErrNotIsolated)
	}
	c := secureCluster{newShell(t)}
	c.env = append(c.env, "HOME="+c.dir, "XDG_CONFIG_HOME="+c.dir)
	table := "127.0.0.1 localhost\n"
	for id := range secureHosts {
		table += fmt.Sprintf("192.0.2.%d mq%d.example\n192.0.2.%[1]d mq.example\n", id+1, id)
	}
	hosts := filepath.Join(c.dir, "hosts")
	harness.Check(t, os.WriteFile(hosts, []byte(table), 0o600))
	harness.Check(t, syscall.Mount(hosts, "/etc/hosts", "", syscall.MS_BIND, ""))
	// The hosts are on no interface. The command line would look for a local broker's admin port on 127.0.0.1.
	c.must(t, "PATH=$PATH:/usr/sbin:/sbin ip route add local 192.0.2.0/24 dev lo")
	c.must(t, `mortarmq cluster init --hosts mq0.example,mq1.example,mq2.example --out prod --kafka --rocketmq \
			--extra-names mq.example
		mortarmq context import prod/contexts.json --use`)
	return c
}

// start changes only what three brokers on one host cannot share: paths, and the address that they listen on.
func (c secureCluster) start(t *testing.T) {
	t.Helper()
	for id := range secureHosts {
		dir := filepath.Join(c.dir, "prod", fmt.Sprintf("mq%d.example", id))
		config := filepath.Join(dir, "mortard.json")
		text, err := os.ReadFile(config)
		harness.Check(t, err)
		local := strings.NewReplacer("/etc/mortarmq/users.json", filepath.Join(c.dir, "prod", "users.json"),
			"/etc/mortarmq", dir, "/var/lib/mortarmq", t.TempDir(), `": ":`, fmt.Sprintf(`": "192.0.2.%d:`, id+1))
		harness.Check(t, os.WriteFile(config, []byte(local.Replace(string(text))), 0o600))
		// Small brokers, and a lease with which a busy machine causes no failover.
		broker, err := site.StartProcess(exec.Command(site.Mortard(), "--config", config, "--shards=1",
			"--journal-file-bytes=4MiB", "--tail-bytes=4MiB", "--lease-ms=5000", "--quorum-timeout-ms=30000"),
			filepath.Join(dir, "log"))
		harness.Check(t, err)
		broker.EndWith(t)
	}
	await.Until(t, "the cluster has work queues", func() error {
		_, err := c.output(t, `mortarmq topics create probe --timeout 1m
			mortarmq groups create probe --topic probe --shared --ordered`)
		return err
	})
}

// transfer moves the leadership to another node.
func (c secureCluster) transfer(t *testing.T) {
	next := 0
	err := await.Poll(site.Context(t), "the leadership has moved", func() error { // a follower that lags is refused
		next = (next + 1) % secureHosts
		out, err := c.output(t, fmt.Sprint("mortarmq leader transfer --timeout 2m ", next))
		if err == nil && !strings.Contains(out, "true") {
			return fmt.Errorf("node %d leads already", next)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// command returns a script that runs in the shell's directory.
func (c secureCluster) command(t *testing.T, script string) *exec.Cmd {
	cmd := exec.CommandContext(site.Context(t), "bash", "-e", "-c", script)
	cmd.Dir, cmd.Env = c.dir, c.env
	return cmd
}

func (c secureCluster) output(t *testing.T, script string) (string, error) {
	out, err := c.command(t, script).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return string(out), nil
}

func (c secureCluster) must(t *testing.T, script string) string {
	t.Helper()
	out, err := c.output(t, script)
	harness.Check(t, err)
	return out
}
