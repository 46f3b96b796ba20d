//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// devNodes is the size of a cluster on one machine.
const devNodes = 3

const (
	// devStep is how far the ports of two nodes are apart: a node has the client port, the peer port and the admin port.
	devStep = 10
	// devRestart is how long a node that has ended stays away: time to watch what the others do.
	devRestart = 5 * time.Second
	// devStopping is how long the nodes have for their orderly end.
	devStopping = 75 * time.Second
	// devLogTail is how much of a log is shown of a node that does not start, in bytes.
	devLogTail = 2 << 10
)

// devCluster is what cluster dev runs.
type devCluster struct {
	app     *app
	mortard string
	dir     string
	nodes   []*devNode  // the brokers, group by group; then etcd and the controller
	control *devControl // nil with one replica group
	ended   chan *devNode
}

// devNode is one of the processes.
type devNode struct {
	name                any // see devRow.Node
	argv                []string
	health              func(ctx context.Context, admin string) string
	client, peer, admin string
	kafka               string // empty if the cluster has no Kafka listener
	log                 string
	cmd                 *exec.Cmd // nil while it does not run
	err                 error     // how it ended
	served              bool      // it answered in this life
	back                time.Time // when it is started again
	state               string
}

// runDev runs the cluster until ctx ends.
func (a *app) runDev(ctx context.Context, o devOptions) (err error) {
	if o.groups < 1 || o.groups > devMaxGroups {
		return usagef("--groups is %d: use 1 to %d", o.groups, devMaxGroups)
	}
	if highest := 65535 - devStep*(o.groups*devNodes-1) - 2; o.port < 0 || o.port > highest {
		return usagef("--port is %d: use 1 to %d, or 0 to pick free ports", o.port, highest)
	}
	d := &devCluster{app: a}
	if d.mortard, err = findProgram("mortard", o.mortard, "make build"); err != nil {
		return err
	}
	if o.groups > 1 {
		if d.control, err = newDevControl(o); err != nil {
			return err
		}
	}
	dir := o.dir
	temporary := dir == ""
	if _, err := os.Stat(filepath.Join(dir, "journal")); !temporary && err == nil {
		return usagef("--dir %s is the data directory of a broker: choose another directory", dir)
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
	if d.dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	if err := d.place(o.port, o.groups); err != nil {
		return err
	}
	d.ended = make(chan *devNode, len(d.nodes))
	// The kernel ends the nodes with the thread that started them, so this goroutine keeps it.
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
	a.note("started %s with data and logs in %s (%s); press Ctrl-C to stop", started, d.dir, kept)
	if d.nodes[0].kafka != "" {
		a.note("Kafka clients connect to %s,%s,%s", d.nodes[0].kafka, d.nodes[1].kafka, d.nodes[2].kafka)
	}
	if a.json {
		fmt.Fprintf(a.stderr, "%s", d.exports())
	} else if err := a.write(d.exports()); err != nil {
		return err
	}
	return d.watch(ctx)
}

// findProgram returns the path of a program: the one named by its flag, the one next to mortarmq, or the one in PATH.
func findProgram(program, named, howToBuild string) (string, error) {
	if named != "" {
		path, err := exec.LookPath(named)
		if err != nil {
			return "", usagef("--%s: %w", program, err)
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
		return "", usagef("%[1]s was not found next to mortarmq or in PATH: give its path with --%[1]s, or run '%[2]s'", program, howToBuild)
	}
	return filepath.Abs(path)
}

// devPorts reserves loopback ports. It holds them until all are chosen, which keeps free ports apart.
type devPorts struct {
	first int // 0 picks free ports
	held  []net.Listener
}

// reserve sets addrs to consecutive ports, starting at offset from the first.
func (p *devPorts) reserve(offset int, addrs ...*string) error {
	for i, addr := range addrs {
		port := 0
		if p.first != 0 {
			port = p.first + offset + i
		}
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		if err != nil {
			return fmt.Errorf("%w: is a broker already running? Use --port 0 to pick free ports", err)
		}
		p.held = append(p.held, l)
		*addr = l.Addr().String()
	}
	return nil
}

func (p *devPorts) release() {
	for _, l := range p.held {
		l.Close()
	}
}

// place gives the processes their addresses, which must be free, and writes the brokers' configurations.
func (d *devCluster) place(port, groups int) error {
	ports := &devPorts{first: port}
	defer ports.release()
	for i := range groups * devNodes {
		n := &devNode{name: i, health: healthOf}
		if err := ports.reserve(devStep*i, &n.client, &n.peer, &n.admin); err != nil {
			return err
		}
		d.nodes = append(d.nodes, n)
	}
	ports.held = append(ports.held, d.placeKafka(port)...)
	for g := range groups {
		nodes, dir := d.nodes[g*devNodes:][:devNodes], d.dir
		if g > 0 { // the first group stays where it is without --groups, so a kept directory can grow
			dir = filepath.Join(dir, devGroupName(g))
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
	processes, err := d.control.place(ports, d.dir)
	d.nodes = append(d.nodes, processes...)
	return err
}

// configure writes the configurations of one replica group to dir.
func (d *devCluster) configure(nodes []*devNode, dir string) error {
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
		text, err := json.MarshalIndent(map[string]any{
			"node_id": id, "peers": peers, "listen_client": n.client, "listen_peer": n.peer, "listen_admin": n.admin,
			"listen_kafka":       cmp.Or(n.kafka, "off"),
			"data_dir":           data,
			"journal_file_bytes": 20 << 20, // three nodes share one disk; the largest message fits
		}, "", "  ")
		if err == nil {
			err = os.WriteFile(config, append(text, '\n'), 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

const (
	// devKafkaPort is the first node's Kafka port with the default --port.
	devKafkaPort = 9092
	// devKafkaOffset is how far a node's Kafka port is above its client port with any other --port.
	devKafkaOffset = 6
)

// kafkaPortOf returns the Kafka port of a node. It depends on --port, so that clusters that start together do not race for a port.
func kafkaPortOf(node, firstPort int) int {
	switch firstPort {
	case 0:
		return 0
	case devDefaultPort:
		return devKafkaPort + node
	}
	return firstPort + devStep*node + devKafkaOffset
}

// placeKafka gives the first group Kafka ports, or none if one is taken. It returns the listeners that hold them.
func (d *devCluster) placeKafka(firstPort int) (held []net.Listener) {
	for i := range devNodes {
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(kafkaPortOf(i, firstPort))))
		if err != nil {
			d.app.note("continuing without the Kafka listener: %v", err)
			return held
		}
		held = append(held, l)
	}
	for i, n := range d.nodes[:devNodes] {
		n.kafka = held[i].Addr().String()
	}
	return held
}

// exports are the lines for other terminals.
func (d *devCluster) exports() []byte {
	var clients, admins []string
	for _, n := range d.nodes[:devNodes] {
		clients, admins = append(clients, n.client), append(admins, n.admin)
	}
	lines := fmt.Appendf(nil, "export %s=%s\nexport %s=%s\n", envServer, strings.Join(clients, ","), envAdmin, strings.Join(admins, ","))
	if d.control != nil {
		lines = fmt.Appendf(lines, "export MORTARCTL_ETCD=%s\n", d.control.endpoint)
	}
	return lines
}

// start starts a node.
func (d *devCluster) start(n *devNode) error {
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	cmd := exec.Command(n.argv[0], n.argv[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = ownEnvironment()
	// A group of its own: Ctrl-C at the terminal is for this program, which then ends the nodes in order.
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

// ownEnvironment is this program's environment without settings for the processes that it starts: their arguments have them all.
func ownEnvironment() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "MORTAR_") && !strings.HasPrefix(v, "MORTARCTL_") && !strings.HasPrefix(v, "ETCD_") {
			env = append(env, v)
		}
	}
	return env
}

// gone notes that a node has ended. One that never answered has something that another start does not mend.
func (d *devCluster) gone(n *devNode) error {
	n.cmd = nil
	how := "exit status 0"
	if n.err != nil {
		how = n.err.Error()
	}
	if !n.served {
		return fmt.Errorf("node %v did not start: %s\n%s", n.name, how, tailOf(n.log))
	}
	n.back = time.Now().Add(devRestart)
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
	text = text[max(0, len(text)-devLogTail):]
	return string(bytes.TrimSpace(text))
}

// stop ends what runs: in order, and by force what takes too long.
func (d *devCluster) stop() {
	running := 0
	for _, n := range d.nodes {
		if n.cmd == nil {
			continue
		}
		running++
		_ = n.cmd.Process.Signal(syscall.SIGTERM) // it has ended by itself if that fails
		_ = n.cmd.Process.Signal(syscall.SIGCONT) // somebody may have stopped it
	}
	killAt := time.After(devStopping)
	for ; running > 0; running-- {
		select {
		case n := <-d.ended:
			n.cmd = nil
		case <-killAt:
			for _, n := range d.nodes {
				if n.cmd != nil {
					_ = n.cmd.Process.Kill() // likewise
				}
			}
			n := <-d.ended
			n.cmd = nil
		}
	}
}
