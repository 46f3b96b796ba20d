package rocketclients

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
)

// marker is set for a process that Isolate has started.
const marker = "MORTARMQ_TEST_ISOLATED"

// ErrNotIsolated refuses to start one of Apache's programs where it could reach a network.
var ErrNotIsolated = errors.New("RocketMQ and its clients run only in a network namespace with nothing but loopback")

// Restarted reports whether this process was started by Isolate.
func Restarted() bool { return os.Getenv(marker) != "" }

// Isolated reports whether this process was started by Isolate, and has no interface but loopback that is up.
func Isolated() bool {
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp {
			return false
		}
	}
	return err == nil && Restarted()
}

// Isolate returns a command that runs this program again with args, in a new network namespace and with its own
// mounts. That needs no privileges, because both belong to a new user namespace.
func Isolate(ctx context.Context, args ...string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "unshare", append([]string{
		"--user", "--map-root-user", "--net", "--mount", "sh", "-c",
		`PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$0" "$@"`, self,
	}, args...)...)
	cmd.Env = append(os.Environ(), marker+"=1", "no_proxy=*", "no_grpc_proxy=*")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd, nil
}

// InNamespace returns the clients if the test t, which must be a top-level one, is isolated. Otherwise it installs
// them, runs t in a process that is, and returns nil. env is added to that process's environment.
func InNamespace(t *testing.T, env ...string) *Clients {
	t.Helper()
	if Restarted() {
		if !Isolated() {
			t.Fatal(ErrNotIsolated)
		}
		return Installed()
	}
	clients, err := Install()
	if err != nil {
		t.Fatal(err)
	}
	cmd, err := Isolate(t.Context(), "-test.v", "-test.parallel=8", "-test.run=^"+regexp.QuoteMeta(t.Name())+"$")
	if err != nil {
		t.Fatal(err)
	}
	cmd.Env = append(append(cmd.Env, clients.Variable()), env...)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil || !regexp.MustCompile(`(?m)^--- PASS: `+t.Name()).Match(out) {
		t.Fatalf("in its network namespace the test did not pass: %v", err)
	}
	return nil
}
