package jvmpeer

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// namespace is a network namespace whose only interface is loopback. It needs no privileges, because it belongs to a
// user namespace of its own.
type namespace struct{ holder int }

// newNamespace starts a process that keeps the namespace open for as long as the other processes of p.
func newNamespace(p *processes) (namespace, error) {
	ready, w, err := os.Pipe()
	if err != nil {
		return namespace{}, err
	}
	defer ready.Close()
	cmd := exec.Command("unshare", "--user", "--map-root-user", "--net", "sh", "-c",
		`PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && echo ready && exec sleep infinity`)
	cmd.Stdout = w
	err = p.start("the network namespace", cmd)
	w.Close()
	if err != nil {
		return namespace{}, err
	}
	if line, _ := bufio.NewReader(ready).ReadString('\n'); strings.TrimSpace(line) != "ready" {
		return namespace{}, fmt.Errorf("no network namespace: it needs iproute2 and user namespaces; see %s", p.log)
	}
	return namespace{cmd.Process.Pid}, nil
}

// command returns a command that runs inside the namespace, or fails.
func (n namespace) command(args ...string) *exec.Cmd {
	enter := []string{"--target", strconv.Itoa(n.holder), "--user", "--net", "--preserve-credentials", "--"}
	return exec.Command("nsenter", append(enter, args...)...)
}
