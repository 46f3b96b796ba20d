//go:build linux

package devcluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// groupSize is the number of nodes in a replica group.
const groupSize = 3

const (
	// portStep separates the ports of two nodes. Each has a client, a peer and an admin port.
	portStep = 10
	// restartDelay is how long an exited node stays down, which leaves time to watch the failover.
	restartDelay = 5 * time.Second
	// stopTimeout is how long the processes have to shut down cleanly.
	stopTimeout = 75 * time.Second
	// logTailBytes is how much of the log is shown for a node that fails to start.
	logTailBytes = 2 << 10
)

// cluster is the set of processes that cluster dev runs.
type cluster struct {
	inv     *invocation.Invocation
	mortard string
	dir     string
	nodes   []*process    // the brokers, group by group; then etcd and the controller
	control *controlPlane // nil with one replica group
	ended   chan *process
}

// process is a broker, etcd or the controller.
type process struct {
	name                any // see statusRow.Node
	argv                []string
	health              func(ctx context.Context, admin string) string
	client, peer, admin string
	kafka, rocketMQ, ws string // empty if the cluster does not have that listener
	log                 string
	cmd                 *exec.Cmd // nil while it is down
	err                 error     // the result of cmd.Wait
	served              bool      // it has responded since its last start
	restartAt           time.Time
	state               string
}

// run runs the cluster until ctx ends.
func run(ctx context.Context, inv *invocation.Invocation, o options) (err error) {
	if o.groups < 1 || o.groups > maxGroups {
		return exit.Usagef("--groups is %d: use 1 to %d", o.groups, maxGroups)
	}
	if highest := 65535 - portStep*(o.groups*groupSize-1) - 2; o.port < 0 || o.port > highest {
		return exit.Usagef("--port is %d: use 1 to %d, or 0 to pick free ports", o.port, highest)
	}
	d := &cluster{inv: inv}
	d.mortard, err = findProgram("mortard", o.mortard, "make build")
	if err != nil {
		return err
	}
	if o.groups > 1 {
		d.control, err = newControlPlane(o)
		if err != nil {
			return err
		}
	}
	dir := o.dir
	temporary := dir == ""
	if _, err := os.Stat(filepath.Join(dir, "journal")); !temporary && err == nil {
		return exit.Usagef("--dir %s is the data directory of a broker: choose another directory", dir)
	}
	if temporary {
		dir, err = os.MkdirTemp("", "mortarmq-dev-")
	} else {
		err = os.MkdirAll(dir, 0o750)
	}
	if err != nil {
		return fmt.Errorf("creating the cluster directory: %w", err)
	}
	if temporary {
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	}
	d.dir, err = filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := d.place(o.port, o.groups); err != nil {
		return err
	}
	d.ended = make(chan *process, len(d.nodes))
	// Pdeathsig kills the children when the thread that started them exits, so this goroutine keeps its thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer d.stop() // before the data is removed
	for _, n := range d.nodes {
		if err := d.start(n); err != nil {
			return err
		}
	}
	kept := "removed on exit"
	if !temporary {
		kept = "kept"
	}
	started := "three nodes"
	if d.control != nil {
		started = fmt.Sprintf("%d replica groups, etcd and the controller", o.groups)
		defer d.control.startRegistering(ctx)()
	}
	inv.Note("started %s with data and logs in %s (%s); press Ctrl-C to stop", started, d.dir, kept)
	inv.Note("the console is at http://%s/ui/", d.nodes[0].admin)
	if d.nodes[0].kafka != "" {
		inv.Note("Kafka clients connect to %s,%s,%s", d.nodes[0].kafka, d.nodes[1].kafka, d.nodes[2].kafka)
	}
	if n := d.nodes; n[0].rocketMQ != "" {
		inv.Note("RocketMQ clients connect to %s;%s;%s", n[0].rocketMQ, n[1].rocketMQ, n[2].rocketMQ)
	}
	if n := d.nodes; n[0].ws != "" {
		inv.Note("JavaScript clients connect to ws://%s,ws://%s,ws://%s", n[0].ws, n[1].ws, n[2].ws)
	}
	if inv.JSON {
		fmt.Fprintf(inv.Stderr, "%s", d.exports())
	} else if err := inv.Write(d.exports()); err != nil {
		return err
	}
	return d.watch(ctx)
}

// findProgram returns the path of a program: the one named by its flag, the one next to mortarmq, or the one in PATH.
func findProgram(program, named, howToBuild string) (string, error) {
	if named != "" {
		path, err := exec.LookPath(named)
		if err != nil {
			return "", exit.Usagef("--%s: %w", program, err)
		}
		return filepath.Abs(path)
	}
	if self, err := os.Executable(); err == nil {
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(self), program)); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(program)
	if err != nil {
		return "", exit.Usagef("%[1]s was not found next to mortarmq or in PATH: give its path with --%[1]s, "+
			"or run '%[2]s'", program, howToBuild)
	}
	return filepath.Abs(path)
}

// place assigns free addresses to the processes and writes the brokers' configurations.
func (d *cluster) place(port, groups int) error {
	ports := &portReserver{first: port}
	defer ports.release()
	for i := range groups * groupSize {
		n := &process{name: i, health: healthOf}
		if err := ports.reserve(portStep*i, &n.client, &n.peer, &n.admin); err != nil {
			return err
		}
		d.nodes = append(d.nodes, n)
	}
	ports.held = append(ports.held, kafkaListener.place(d, port, groups)...)
	if d.mortardHas("listen-rocketmq") {
		ports.held = append(ports.held, rocketMQListener.place(d, port, 1)...)
	}
	ports.held = append(ports.held, wsListener.place(d, port, 1)...)
	for g := range groups {
		nodes, dir := d.nodes[g*groupSize:][:groupSize], d.dir
		if g > 0 { // the first group keeps its place, so that --groups can be added to a kept directory
			dir = filepath.Join(dir, groupName(g))
		}
		if err := d.configure(nodes, dir); err != nil {
			return err
		}
		if d.control != nil {
			d.control.addGroup(nodes)
		}
	}
	if d.control == nil {
		return nil
	}
	d.control.kafka = d.nodes[0].kafka != "" && d.mortardHas("home-token-file")
	processes, err := d.control.place(ports, d.dir)
	d.nodes = append(d.nodes, processes...)
	return err
}

// mortardHas reports whether the broker has a flag. --mortard may name an older one.
func (d *cluster) mortardHas(flag string) bool {
	cmd := exec.Command(d.mortard, "--help")
	cmd.Env = ownEnvironment()
	help, _ := cmd.CombinedOutput() // if it cannot run, starting the nodes says why
	return bytes.Contains(help, []byte(flag))
}

// configure writes the configurations of one replica group to dir.
func (d *cluster) configure(nodes []*process, dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	type peer struct {
		NodeID     int    `json:"node_id"`
		Addr       string `json:"addr"`
		ClientAddr string `json:"client_addr"`
		KafkaAddr  string `json:"kafka_addr,omitempty"`
	}
	var peers []peer
	for id, n := range nodes {
		peers = append(peers, peer{id, n.peer, n.client, n.kafka})
	}
	for id, n := range nodes {
		data := filepath.Join(dir, fmt.Sprintf("node-%d", id))
		config := data + ".json"
		n.argv, n.log = []string{d.mortard, "--config", config}, data+".log"
		settings := map[string]any{
			"node_id": id, "peers": peers, "listen_client": n.client, "listen_peer": n.peer, "listen_admin": n.admin,
			"listen_kafka":       cmp.Or(n.kafka, "off"),
			"listen_ws":          cmp.Or(n.ws, "off"),
			"data_dir":           data,
			"journal_file_bytes": 20 << 20, // three nodes share one disk; the largest message fits
		}
		if n.rocketMQ != "" {
			settings["listen_rocketmq"] = n.rocketMQ
		}
		text, err := json.MarshalIndent(settings, "", "  ")
		if err == nil {
			err = os.WriteFile(config, append(text, '\n'), 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// exports returns the shell lines that point another terminal at the cluster.
func (d *cluster) exports() []byte {
	var clients, admins []string
	for _, n := range d.nodes[:groupSize] {
		clients, admins = append(clients, n.client), append(admins, n.admin)
	}
	lines := fmt.Appendf(nil, "export %s=%s\nexport %s=%s\n", invocation.EnvServer, strings.Join(clients, ","),
		invocation.EnvAdmin, strings.Join(admins, ","))
	if d.control != nil {
		lines = fmt.Appendf(lines, "export MORTARCTL_ETCD=%s\n", d.control.endpoint)
	}
	return lines
}

func (d *cluster) start(n *process) error {
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	cmd := exec.Command(n.argv[0], n.argv[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = ownEnvironment()
	// A separate process group keeps Ctrl-C from reaching the child; stop shuts it down instead.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting %s: %w", n.argv[0], err)
	}
	n.cmd, n.err, n.served, n.state = cmd, nil, false, "starting"
	go func() {
		n.err = cmd.Wait()
		d.ended <- n
	}()
	return nil
}

// ownEnvironment returns the environment without the children's settings, which come only from their arguments.
func ownEnvironment() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "MORTAR_") && !strings.HasPrefix(v, "MORTARCTL_") && !strings.HasPrefix(v, "ETCD_") {
			env = append(env, v)
		}
	}
	return env
}

// exited schedules the restart of a process. If it never responded, a restart would not help and exited fails.
func (d *cluster) exited(n *process) error {
	n.cmd = nil
	how := "exit status 0"
	if n.err != nil {
		how = n.err.Error()
	}
	if !n.served {
		return fmt.Errorf("node %v did not start: %s\n%s", n.name, how, tailOf(n.log))
	}
	n.restartAt = time.Now().Add(restartDelay)
	n.state = "ended: " + how
	return nil
}

// tailOf returns the end of a file.
func tailOf(path string) string {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if err != nil {
		return err.Error()
	}
	text = text[max(0, len(text)-logTailBytes):]
	return string(bytes.TrimSpace(text))
}

// stop terminates all processes, and kills those that are still running after stopTimeout.
func (d *cluster) stop() {
	running := 0
	for _, n := range d.nodes {
		if n.cmd == nil {
			continue
		}
		running++
		_ = n.cmd.Process.Signal(syscall.SIGTERM) // fails only if it has exited
		_ = n.cmd.Process.Signal(syscall.SIGCONT) // the user may have paused it
	}
	killAt := time.After(stopTimeout)
	for ; running > 0; running-- {
		select {
		case n := <-d.ended:
			n.cmd = nil
		case <-killAt:
			for _, n := range d.nodes {
				if n.cmd != nil {
					_ = n.cmd.Process.Kill() // fails only if it has exited
				}
			}
			n := <-d.ended
			n.cmd = nil
		}
	}
}
