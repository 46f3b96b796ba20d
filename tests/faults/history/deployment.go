package history

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	pollPause    = 50 * time.Millisecond
	journalBytes = "4MiB"
)

// deployment is the site of a plan, and the commands that an operator runs against it.
type deployment struct {
	*site.Site
	programs *Programs
	log      *log.Logger
	groups   []*replicaGroup
	security *security
	disks    disks
	// logReaders are those of the nodes whose log reader will stall.
	logReaders map[*node]*logReader
}

// replicaGroup remembers who led at the last probe, because a fault may leave nobody to ask.
type replicaGroup struct {
	*site.Group
	leader atomic.Int64
	shards int
	// restores rises while all nodes are down.
	restores atomic.Int64
}

type node = site.Node

func replicaGroupName(i int) string { return fmt.Sprint("g", i) }

// newDeployment starts no broker. The caller closes the result.
func newDeployment(programs *Programs, p *Plan, dir string, log *log.Logger) (s *deployment, err error) {
	config := site.Config{
		"shards": p.shards, "journal_file_bytes": journalBytes, "segment_max_bytes": "64KiB",
		"lease_ms": 800, "quorum_timeout_ms": nil,
	}
	if p.backlog {
		configureBacklog(config)
	}
	if p.offloads() {
		config["follower_offload_bytes"] = 1
	}
	broker, err := programs.brokerFor(p)
	if err != nil {
		return nil, err
	}
	s = &deployment{programs: programs, log: log, logReaders: map[*node]*logReader{}}
	s.Site, err = site.New(site.Options{
		Nodes: p.nodes, Groups: p.replicaGroups, Controller: p.spread(), Config: config, Env: p.brokerEnv(),
		Kafka: true, WebSocket: true, RocketMQ: p.production || p.usesRocketMQ(),
		Dir: dir, Mortard: broker, Mortarctl: programs.path("mortarctl"),
	})
	if err != nil {
		return nil, err
	}
	for _, g := range s.Groups {
		s.groups = append(s.groups, &replicaGroup{Group: g, shards: p.shards})
	}
	for _, n := range s.AllNodes() {
		n.LogPath = n.DataDir + ".log" // also if the data moves to a disk that will fail
		if p.runsOlderBroker(n.ID) {
			n.Binary = programs.olderBroker(p.mixedWith)
		}
		if p.racks {
			n.Config["rack"] = rackOf(n.ID)
		}
	}
	if p.spread() {
		s.Etcd.Flags = []string{"--heartbeat-interval", "50", "--election-timeout", "250"}
	}
	if p.production {
		s.security, err = secure(s.Site, p)
		if err != nil {
			return nil, err
		}
	}
	for _, e := range p.episodes {
		if err := e.fault.prepare(s, s.groups[e.replicaGroup]); err != nil {
			return nil, err
		}
	}
	s.disks, err = mountDisks(s.Site, p)
	return s, err
}

func (s *deployment) start(ctx context.Context) error {
	if err := s.Start(ctx); err != nil {
		return err
	}
	return s.awaitLeaders(ctx)
}

func (s *deployment) close() (err error) {
	s.Close()
	for _, reader := range s.logReaders {
		err = errors.Join(err, reader.close())
	}
	return errors.Join(err, s.disks.save(s.Dir), s.disks.close())
}

// dial connects as the auditor.
func (s *deployment) dial(ctx context.Context, addrs string, opts ...client.Option) (*client.Client, error) {
	return client.Dial(ctx, addrs, append(s.security.clientOptions(auditorUser), opts...)...)
}

// mortarmq runs a command as the operator.
func (s *deployment) mortarmq(ctx context.Context, g *replicaGroup, args ...string) (string, error) {
	return s.run(ctx, args, s.connection(operatorUser, g, g.Addrs())...)
}

// viaFollower runs mortarmq. In a cluster it gets only the client address of a node that followed at the last probe.
func (s *deployment) viaFollower(ctx context.Context, user string, args ...string) error {
	g := s.groups[0]
	_, err := s.run(ctx, args, s.connection(user, g, g.follower(clientPort))...)
	return err
}

func (s *deployment) connection(user string, g *replicaGroup, server string) []string {
	scheme := when(s.security != nil, "https://")
	admins := scheme + strings.Join(g.addrs(adminPort), ","+scheme)
	return append(s.security.flags(user), "--server", server, "--admin", admins)
}

func (s *deployment) run(ctx context.Context, args []string, connection ...string) (string, error) {
	out, err := output(ctx, s.Dir, s.programs.path("mortarmq"), slices.Concat(args, connection)...)
	s.log.Printf("mortarmq %s: %.300q, %v", strings.Join(args, " "), strings.Join(strings.Fields(out), " "), err)
	return out, err
}

// awaitLeaders waits until every node serves, and notes who leads.
func (s *deployment) awaitLeaders(ctx context.Context) error {
	for _, g := range s.groups {
		if err := await.Poll(ctx, g.Name+" is healthy", g.probe); err != nil {
			return err
		}
	}
	return nil
}

func (s *deployment) backUp(ctx context.Context, g *replicaGroup, dir string, flags ...string) error {
	err := retry(ctx, "backing up "+g.Name, func() error {
		_, err := s.mortarmq(ctx, g, append([]string{"backup", dir}, flags...)...)
		return err
	})
	if err == nil {
		_, err = s.run(ctx, []string{"backup", "verify", dir})
	}
	return err
}

// restore replaces the data of a replica group that has been killed, and starts it.
func (s *deployment) restore(ctx context.Context, g *replicaGroup, backup string, shards int) error {
	g.restores.Add(1)
	for _, n := range g.Nodes {
		if err := os.Rename(n.DataDir, n.DataDir+"-before-"+filepath.Base(backup)); err != nil {
			return err
		}
		args := []string{"restore", backup, "--data-dir", n.DataDir, "--journal-file-bytes", journalBytes}
		if len(g.Nodes) > 1 {
			args = append(args, "--node-id", fmt.Sprint(n.ID))
		}
		if shards != g.shards {
			args = append(args, "--shards", fmt.Sprint(shards))
			n.Config["shards"] = shards
		}
		if _, err := s.run(ctx, args); err != nil {
			return err
		}
		if err := n.Launch(); err != nil {
			return err
		}
	}
	g.shards = shards
	if err := s.awaitLeaders(ctx); err != nil || s.Controller == nil {
		return err
	}
	return s.Controller.Register(ctx, g.Group, "update", "--restored")
}

func (p port) of(n *node) string {
	return [portCount]string{
		clientPort: n.ClientAddr, adminPort: n.AdminAddr, webSocketPort: n.WebSocketAddr,
		kafkaPort: n.KafkaAddr, rocketMQPort: n.RocketMQAddr, peerPort: n.PeerAddr,
	}[p]
}

func (g *replicaGroup) addrs(p port) (addrs []string) {
	for _, n := range g.Nodes {
		addrs = append(addrs, when(p == webSocketPort, "ws://")+p.of(n))
	}
	return addrs
}

// follower returns the address of a node that followed at the last probe, or of the only node.
func (g *replicaGroup) follower(p port) string { return g.addrs(p)[(g.lastLeader()+1)%len(g.Nodes)] }

// probe returns an error unless all nodes are healthy and one leads.
func (g *replicaGroup) probe() error {
	led := false
	for _, n := range g.Nodes {
		err := n.Probe(func(ok bool, state string) bool {
			if len(g.Nodes) == 1 || harness.Leads(ok, state) {
				led = true
				g.leader.Store(int64(n.ID))
			}
			return ok
		})
		if err != nil {
			return err
		}
	}
	return when(!led, errors.New("no node leads"))
}

// lastLeader returns the node that led at the last probe.
func (g *replicaGroup) lastLeader() int { return int(g.leader.Load()) }

// retry repeats a request until it succeeds.
func retry(ctx context.Context, doing string, try func() error) error {
	return await.Poll(ctx, doing+" succeeds", try)
}
