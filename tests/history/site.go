package history

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	pollPause    = 50 * time.Millisecond
	journalBytes = "4MiB"
)

// site is the deployment of a run: its replica groups and, if there are several, etcd and the controller. Every
// process keeps its addresses over all its lives.
type site struct {
	programs *Programs
	dir      string
	log      *log.Logger
	groups   []*replicaGroup

	etcdURL, etcdPeerURL string
	etcd, controller     *process
}

type replicaGroup struct {
	name   string
	nodes  []*node
	leader atomic.Int64
}

type node struct {
	id      int
	name    string
	addrs   [portCount]string
	options harness.Options
	current atomic.Pointer[harness.Daemon]
}

func replicaGroupName(i int) string { return fmt.Sprint("g", i) }

func newSite(programs *Programs, p *Plan, dir string, log *log.Logger) *site {
	s := &site{programs: programs, dir: dir, log: log}
	for i := range p.replicaGroups {
		g := &replicaGroup{name: replicaGroupName(i)}
		var peers []map[string]any
		for id := range p.nodes {
			n := &node{id: id, name: fmt.Sprintf("%s-node%d", g.name, id)}
			for port := range n.addrs {
				n.addrs[port] = harness.LastingAddr()
			}
			g.nodes, peers = append(g.nodes, n), append(peers, map[string]any{
				"node_id": id, "addr": n.addrs[peerPort],
				"client_addr": n.addrs[clientPort], "kafka_addr": n.addrs[kafkaPort],
			})
		}
		for _, n := range g.nodes {
			config := map[string]any{
				"listen_ws": n.addrs[webSocketPort], "listen_peer": n.addrs[peerPort], "shards": p.shards,
				"journal_file_bytes": journalBytes, "segment_max_bytes": "64KiB", "lease_ms": 800,
				"tail_bytes": "4MiB", // a broker faults in this much memory at its start
			}
			if p.usesRocketMQ() {
				config["listen_rocketmq"] = n.addrs[rocketMQPort]
			}
			if p.backlog {
				configureBacklog(config, programs)
			}
			if p.nodes > 1 {
				config["node_id"], config["peers"] = n.id, peers
			}
			n.options = harness.Options{
				Binary: programs.Broker, DataDir: filepath.Join(dir, n.name), Config: config,
				ClientAddr: n.addrs[clientPort], AdminAddr: n.addrs[adminPort],
				Kafka: true, KafkaAddr: n.addrs[kafkaPort], Env: p.brokerEnv(),
			}
		}
		s.groups = append(s.groups, g)
	}
	return s
}

func (s *site) nodes() (all []*node) {
	for _, g := range s.groups {
		all = append(all, g.nodes...)
	}
	return all
}

func (s *site) start(ctx context.Context) error {
	for _, n := range s.nodes() {
		if err := errors.Join(os.Mkdir(n.options.DataDir, 0o750), n.launch()); err != nil {
			return err
		}
	}
	if len(s.groups) == 1 {
		return s.awaitHealthy(ctx)
	}
	s.etcdURL, s.etcdPeerURL = "http://"+harness.LastingAddr(), "http://"+harness.LastingAddr()
	if err := errors.Join(s.startEtcd(), s.awaitHealthy(ctx), s.startController()); err != nil {
		return err
	}
	for _, g := range s.groups {
		if err := s.register(ctx, g, "add"); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) startEtcd() (err error) {
	s.etcd, err = startProcess(exec.Command("etcd", "--name", "only", "--data-dir", filepath.Join(s.dir, "etcd"),
		"--listen-client-urls", s.etcdURL, "--advertise-client-urls", s.etcdURL, "--listen-peer-urls", s.etcdPeerURL,
		"--initial-advertise-peer-urls", s.etcdPeerURL, "--initial-cluster", "only="+s.etcdPeerURL,
		"--heartbeat-interval", "50", "--election-timeout", "250"), filepath.Join(s.dir, "etcd.log"))
	return err
}

func (s *site) startController() (err error) {
	s.controller, err = startProcess(exec.Command(s.programs.path("mortarctl"), "run", "--etcd", s.etcdURL),
		filepath.Join(s.dir, "controller.log"))
	return err
}

func (s *site) register(ctx context.Context, g *replicaGroup, verb string, flags ...string) error {
	return retry(ctx, "registering "+g.name, func() error {
		return s.mortarctl(ctx, append([]string{"groups", verb, g.name, "--server", g.list(clientPort)}, flags...)...)
	})
}

func (s *site) mortarctl(ctx context.Context, args ...string) error {
	_, err := s.run(ctx, "mortarctl", args, "--etcd", s.etcdURL)
	return err
}

func (s *site) mortarmq(ctx context.Context, g *replicaGroup, args ...string) (string, error) {
	return s.run(ctx, "mortarmq", args, "--server", g.list(clientPort), "--admin", g.list(adminPort))
}

// viaFollower runs mortarmq. In a cluster it gets only the client address of a node that followed at the last probe.
func (s *site) viaFollower(ctx context.Context, args ...string) error {
	g := s.groups[0]
	_, err := s.run(ctx, "mortarmq", args, "--server", g.follower(clientPort), "--admin", g.list(adminPort))
	return err
}

func (s *site) run(ctx context.Context, program string, args []string, addresses ...string) (string, error) {
	out, err := output(ctx, s.dir, s.programs.path(program), slices.Concat(args, addresses)...)
	s.log.Printf("%s %s: %.300q, %v", program, strings.Join(args, " "), strings.Join(strings.Fields(out), " "), err)
	return out, err
}

// awaitHealthy waits until every node serves, and notes who leads.
func (s *site) awaitHealthy(ctx context.Context) error {
	for _, g := range s.groups {
		if err := retry(ctx, "waiting for "+g.name, g.probe); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) backUp(ctx context.Context, g *replicaGroup, dir string, flags ...string) error {
	err := retry(ctx, "backing up "+g.name, func() error {
		_, err := s.mortarmq(ctx, g, append([]string{"backup", dir}, flags...)...)
		return err
	})
	if err == nil {
		_, err = s.run(ctx, "mortarmq", []string{"backup", "verify", dir})
	}
	return err
}

// restore replaces the data of a replica group that has been killed, and starts it.
func (s *site) restore(ctx context.Context, g *replicaGroup, backup string) error {
	for _, n := range g.nodes {
		if err := os.Rename(n.options.DataDir, backup+"-"+n.name); err != nil {
			return err
		}
		args := []string{"restore", backup, "--data-dir", n.options.DataDir, "--journal-file-bytes", journalBytes}
		if len(g.nodes) > 1 {
			args = append(args, "--node-id", fmt.Sprint(n.id))
		}
		if _, err := s.run(ctx, "mortarmq", args); err != nil {
			return err
		}
		if err := n.launch(); err != nil {
			return err
		}
	}
	if err := s.awaitHealthy(ctx); err != nil || len(s.groups) == 1 {
		return err
	}
	return s.register(ctx, g, "update", "--restored")
}

// crashed returns an error if a broker or the controller has ended by itself.
func (s *site) crashed() (err error) {
	for _, n := range s.nodes() {
		if d := n.daemon(); d != nil {
			err = errors.Join(err, d.Crashed())
		}
	}
	return errors.Join(err, s.controller.crashed())
}

func (s *site) close() {
	for _, g := range s.groups {
		g.kill()
	}
	s.controller.kill()
	s.etcd.kill()
}

func (g *replicaGroup) addrs(p port) (addrs []string) {
	for _, n := range g.nodes {
		addrs = append(addrs, when(p == webSocketPort, "ws://")+n.addrs[p])
	}
	return addrs
}

func (g *replicaGroup) list(p port) string { return strings.Join(g.addrs(p), ",") }

// follower returns the address of a node that followed at the last probe, or of the only node.
func (g *replicaGroup) follower(p port) string { return g.addrs(p)[(g.lastLeader()+1)%len(g.nodes)] }

// probe returns an error unless all nodes are healthy and one leads.
func (g *replicaGroup) probe() error {
	led := false
	for _, n := range g.nodes {
		ok, state, err := n.daemon().Health()
		if !ok {
			return errors.Join(fmt.Errorf("%s is not healthy: %s", n.name, state), err)
		}
		if len(g.nodes) == 1 || harness.Leads(ok, state) {
			led = true
			g.leader.Store(int64(n.id))
		}
	}
	return when(!led, errors.New("no node leads"))
}

// lastLeader returns the node that led at the last probe.
func (g *replicaGroup) lastLeader() int { return int(g.leader.Load()) }

func (g *replicaGroup) kill() {
	for _, n := range g.nodes {
		if d := n.daemon(); d != nil {
			d.Kill()
		}
	}
}

func (n *node) daemon() *harness.Daemon { return n.current.Load() }

// launch starts the node's next life, unless the last one ended by itself.
func (n *node) launch() error {
	if d := n.daemon(); d != nil && d.Crashed() != nil {
		return d.Crashed()
	}
	d, err := harness.Launch(n.options)
	if err == nil {
		n.current.Store(d)
	}
	return err
}

// retry calls try until it succeeds or ctx ends.
func retry(ctx context.Context, doing string, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if !sleep(ctx, pollPause) {
			return fmt.Errorf("%s: %w: %w", doing, context.Cause(ctx), err)
		}
	}
}

// sleep reports whether ctx lasted.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
