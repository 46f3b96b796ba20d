package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// ClusterSize is the number of nodes of a Cluster.
const ClusterSize = 3

// ClusterOptions say how to start a Cluster.
type ClusterOptions struct {
	// Binary is the path of mortard; Dir holds the nodes' data directories and logs.
	Binary, Dir string
	// Config are further keys of the JSON configuration of all nodes.
	Config map[string]any
	// Hosts are the addresses of the nodes; empty is one address of the loopback network, drawn at random, for all.
	Hosts []string
	// Via returns the address at which node from finds the peer port of node to, which listens at addr; nil is addr itself.
	Via func(from, to int, addr string) string
	// Env, if set, returns further environment variables ("K=V") each time a node is launched.
	Env func(node int) []string
	// Kafka turns the Kafka listeners on.
	Kafka bool
}

// Cluster is three mortard processes that form a cluster. Each keeps its addresses and its data directory over any number
// of lives. Its methods are for one goroutine at a time, but for those that say otherwise.
type Cluster struct {
	opts  ClusterOptions
	nodes Nodes
	view  bool // the nodes come from Nodes.ReplicaGroup, and keep their own options
}

// NewCluster draws addresses for a cluster, and checks that they are free; nothing runs yet.
func NewCluster(o ClusterOptions) (*Cluster, error) {
	c := &Cluster{opts: o}
	for i := range ClusterSize {
		n := &Node{ID: i, Name: fmt.Sprint("node ", i)}
		n.Binary, n.DataDir, n.Kafka = o.Binary, filepath.Join(o.Dir, fmt.Sprint("node-", i)), o.Kafka
		n.Config = map[string]any{}
		c.nodes = append(c.nodes, n)
	}
	if len(o.Hosts) > 0 {
		for i, host := range o.Hosts {
			n := c.nodes[i]
			n.ClientAddr, n.PeerAddr = net.JoinHostPort(host, "7188"), net.JoinHostPort(host, "7189")
			n.AdminAddr, n.KafkaAddr = net.JoinHostPort(host, "7190"), net.JoinHostPort(host, "9092")
		}
		return c, nil
	}
	if err := DrawAddrs(c.nodes...); err != nil {
		return nil, err
	}
	return c, nil
}

// Launch starts a node and doesn't wait for it. It is an error if the node's last life ended by itself.
func (c *Cluster) Launch(i int) error {
	n := c.nodes[i]
	if c.view {
		return n.Launch()
	}
	clear(n.Config)
	c.nodes.Join(i, c.opts.Via)
	maps.Copy(n.Config, c.opts.Config)
	if c.opts.Env != nil {
		n.Env = c.opts.Env(i)
	}
	return n.Launch()
}

// Start starts all nodes, which have no data yet, and waits until one of them leads and the others follow.
func (c *Cluster) Start(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := c.start(ctx)
		if err == nil || attempt == portAttempts || len(c.opts.Hosts) > 0 || !strings.Contains(err.Error(), "address already in use") {
			return err
		}
		c.Close() // another process took a port between our look and the broker's bind
		for i, n := range c.nodes {
			n.life.Store(nil)
			if err := os.RemoveAll(c.DataDir(i)); err != nil {
				return err
			}
		}
		if err := DrawAddrs(c.nodes...); err != nil {
			return err
		}
	}
}

func (c *Cluster) start(ctx context.Context) error {
	for i := range c.nodes {
		if err := c.Launch(i); err != nil {
			return err
		}
	}
	return c.AwaitHealthy(ctx)
}

// Node returns a node's newest life, nil before the first.
func (c *Cluster) Node(i int) *Daemon { return c.nodes[i].Daemon() }

// DataDir returns a node's data directory.
func (c *Cluster) DataDir(i int) string { return c.nodes[i].DataDir }

// Addrs returns the client addresses of all nodes, separated by commas. Any goroutine.
func (c *Cluster) Addrs() string { return c.nodes.Addrs() }

// KafkaAddrs returns the Kafka addresses of all nodes, separated by commas. Any goroutine.
func (c *Cluster) KafkaAddrs() string { return c.nodes.KafkaAddrs() }

// AdminAddrs returns the admin addresses of all nodes, separated by commas. Any goroutine.
func (c *Cluster) AdminAddrs() string { return c.nodes.AdminAddrs() }

// wait lets only the caller's context end a wait, since a benchmark's recovery may outlast await.Limit.
func (c *Cluster) wait(limited func() error) error {
	for {
		switch err := limited(); {
		case err == nil:
			return nil
		case !errors.Is(err, await.ErrLimit):
			return fmt.Errorf("%w\n%s", err, c.nodes.Logs())
		}
	}
}

// AwaitHealthy waits until /healthz of these nodes, or of all, is 200.
func (c *Cluster) AwaitHealthy(ctx context.Context, nodes ...int) error {
	return c.wait(func() error { return c.nodes.AwaitHealthy(ctx, nodes...) })
}

// Leader waits until one of the nodes, or of all, serves as the leader.
func (c *Cluster) Leader(ctx context.Context, nodes ...int) (leader int, err error) {
	err = c.wait(func() (err error) {
		leader, err = c.nodes.Leader(ctx, nodes...)
		return err
	})
	return leader, err
}

// Crashed returns an error if a node has ended by itself.
func (c *Cluster) Crashed() error { return c.nodes.Crashed() }

// Close kills what runs.
func (c *Cluster) Close() { c.nodes.Kill() }
