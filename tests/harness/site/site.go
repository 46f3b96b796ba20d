// Package site is the fixture of the process tests: a standalone broker, a cluster, or several replica groups, with
// etcd and the controller where wanted. Every process keeps its addresses across restarts.
//
// Tests call Main and Start. Programs without a testing.TB call New.
package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Config holds keys of the broker's JSON configuration.
type Config = map[string]any

// Node is one broker. Edit its Config, Env, Args, Binary or DataDir to change its next life.
type Node = harness.Node

// Options describe a site. The zero value is one standalone broker.
type Options struct {
	// Nodes is the size of each replica group: 1 (the default) or 3.
	Nodes int
	// Groups is the number of replica groups, 1 by default. They are named g0, g1 and so on.
	Groups int
	// Controller starts etcd and mortarctl, and registers the replica groups.
	Controller bool

	// Config overrides the site's defaults on every node. A nil value selects the broker's own default.
	Config Config
	// Env ("K=V") and Args are added for every node.
	Env, Args []string
	// Kafka, WebSocket and RocketMQ turn those listeners on.
	Kafka, WebSocket, RocketMQ bool
	// Admin lets the site check health and sums on admin ports with TLS or tokens.
	Admin harness.AdminAccess
	// Via returns the address at which node from reaches node to, whose peer port is addr. Nil connects them directly.
	Via func(from, to int, addr string) string

	// Dir holds data and logs. Mortard and Mortarctl are the programs. Start and Prepare fill in those that are empty.
	Dir, Mortard, Mortarctl string
}

// config returns the settings that all nodes share.
func (o *Options) config() Config {
	// A broker writes its journal files and touches its whole tail cache when it starts.
	config := Config{"journal_file_bytes": 4 << 20, "tail_bytes": 4 << 20}
	if o.Nodes > 1 {
		// A busy machine must not cause a failover. A cluster waits one lease before its first election.
		config["lease_ms"], config["quorum_timeout_ms"] = 5000, 30_000
	}
	maps.Copy(config, o.Config)
	maps.DeleteFunc(config, func(_ string, value any) bool { return value == nil })
	return config
}

// Site is a deployment on the loopback network.
type Site struct {
	Dir string
	// Host is the IP address of all brokers.
	Host   string
	Groups []*Group
	// Etcd and Controller are nil unless Options.Controller is set.
	Etcd       *Etcd
	Controller *Controller
}

// Group is a replica group.
type Group struct {
	Name string
	harness.Nodes
}

// New lays out a site without starting anything. The caller may edit it before Start, and must Close it.
func New(o Options) (*Site, error) {
	s := &Site{Dir: o.Dir}
	for i := range cmp.Or(o.Groups, 1) {
		s.Groups = append(s.Groups, newGroup(fmt.Sprint("g", i), &o))
	}
	if err := harness.DrawAddrs(s.AllNodes()...); err != nil {
		return nil, err
	}
	s.Host, _, _ = net.SplitHostPort(s.Groups[0].Nodes[0].ClientAddr)
	for _, g := range s.Groups {
		g.configurePorts(&o)
	}
	if o.Controller {
		s.Etcd = NewEtcd(o.Dir, "etcd")
		s.Controller = &Controller{Binary: o.Mortarctl, etcd: s.Etcd, log: filepath.Join(o.Dir, "controller.log")}
	}
	return s, nil
}

func newGroup(name string, o *Options) *Group {
	g := &Group{Name: name}
	for id := range cmp.Or(o.Nodes, 1) {
		n := &Node{ID: id, Name: fmt.Sprintf("%s-node%d", name, id)}
		n.Options = harness.Options{
			Binary: o.Mortard, DataDir: filepath.Join(o.Dir, n.Name), Config: o.config(),
			Env: slices.Clone(o.Env), Args: slices.Clone(o.Args), Kafka: o.Kafka, Admin: o.Admin,
		}
		g.Nodes = append(g.Nodes, n)
	}
	return g
}

func (g *Group) configurePorts(o *Options) {
	for id, n := range g.Nodes {
		if o.WebSocket {
			n.Config["listen_ws"] = n.WebSocketAddr
		}
		if o.RocketMQ {
			n.Config["listen_rocketmq"] = n.RocketMQAddr
		}
		if len(g.Nodes) > 1 {
			g.Join(id, o.Via)
		}
	}
}

// AllNodes returns the nodes of all replica groups.
func (s *Site) AllNodes() (all []*Node) {
	for _, g := range s.Groups {
		all = append(all, g.Nodes...)
	}
	return all
}

// Start starts the site and waits until it serves. A later call starts only the brokers that are down.
func (s *Site) Start(ctx context.Context) error {
	if err := s.each(func(g *Group) error { return g.Launch() }); err != nil {
		return err
	}
	if s.Controller == nil || s.Controller.Process != nil {
		return s.AwaitHealthy(ctx)
	}
	if err := errors.Join(s.Etcd.Launch(), s.AwaitHealthy(ctx), s.Controller.Launch()); err != nil {
		return err
	}
	return s.each(func(g *Group) error { return s.Controller.Register(ctx, g, "add") })
}

// AwaitHealthy waits until every node serves.
func (s *Site) AwaitHealthy(ctx context.Context) error {
	return s.each(func(g *Group) error { return g.AwaitHealthy(ctx) })
}

// CheckSums checks that the counters of every consumer group add up.
func (s *Site) CheckSums() error { return s.each((*Group).CheckSums) }

// Crashed returns an error if a process has ended by itself or a broker has reported a race.
func (s *Site) Crashed() error {
	err := s.each((*Group).Crashed)
	for _, p := range s.services() {
		err = errors.Join(err, p.Crashed())
	}
	return err
}

// Logs returns the end of every log.
func (s *Site) Logs() string {
	var text strings.Builder
	for _, g := range s.Groups {
		text.WriteString(g.Logs())
	}
	for _, p := range s.services() {
		text.WriteString(p.Tail())
	}
	return text.String()
}

// Close kills all processes.
func (s *Site) Close() {
	for _, p := range s.services() {
		p.Kill()
	}
	for _, g := range s.Groups {
		g.Kill()
	}
}

func (s *Site) services() []*Process {
	if s.Controller == nil {
		return nil
	}
	return []*Process{s.Controller.Process, s.Etcd.Process}
}

func (s *Site) each(f func(*Group) error) (err error) {
	for _, g := range s.Groups {
		err = errors.Join(err, f(g))
	}
	return err
}
