package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// Node is a broker that keeps its addresses and data across restarts. Each of its lives is a Daemon. One goroutine at
// a time may edit or launch it; the other methods are safe for concurrent use.
type Node struct {
	// Options apply to the next life.
	Options
	ID   int
	Name string
	// These addresses are reserved for the node. Options.Config decides whether it listens on them.
	PeerAddr, WebSocketAddr, RocketMQAddr string

	life atomic.Pointer[Daemon]
}

// Daemon returns the newest life, or nil before the first.
func (n *Node) Daemon() *Daemon { return n.life.Load() }

// Running reports whether the node has a process.
func (n *Node) Running() bool { return n.Daemon() != nil && n.Daemon().running() }

// Launch starts the next life without waiting for it. It fails if the last life crashed.
func (n *Node) Launch() error {
	if err := errors.Join(n.Crashed(), os.MkdirAll(n.DataDir, 0o750)); err != nil {
		return err
	}
	d, err := Launch(n.Options)
	if err == nil {
		n.life.Store(d)
	}
	return err
}

// Kill ends the node's process, if it has one.
func (n *Node) Kill() {
	if d := n.Daemon(); d != nil {
		d.Kill()
	}
}

// Crashed is Daemon.Crashed for the newest life.
func (n *Node) Crashed() error {
	if d := n.Daemon(); d != nil {
		if err := d.Crashed(); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return nil
}

// Probe asks /healthz once, and returns an error that describes the node's state unless it is the wanted one.
func (n *Node) Probe(wanted func(ok bool, state string) bool) error {
	if err := n.Crashed(); err != nil {
		return await.Permanent(err)
	}
	if !n.Running() {
		return fmt.Errorf("%s is not running", n.Name)
	}
	ok, state, err := n.Daemon().Health()
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	if !wanted(ok, state) {
		return fmt.Errorf("%s: healthy %v, %s", n.Name, ok, state)
	}
	return nil
}

// Await waits until Probe succeeds. what completes the phrase "the node is".
func (n *Node) Await(ctx context.Context, what string, wanted func(ok bool, state string) bool) error {
	return await.Poll(ctx, n.Name+" is "+what, func() error { return n.Probe(wanted) })
}

// Healthy reports whether a state of /healthz is that of a node that serves, in any role.
func Healthy(ok bool, _ string) bool { return ok }

// Leads reports whether a state of /healthz is that of a cluster's leader that serves writes.
func Leads(ok bool, state string) bool { return ok && strings.HasPrefix(state, "leader of epoch ") }

// Follows reports whether a state of /healthz is that of a follower that counts toward the quorum.
func Follows(ok bool, state string) bool { return ok && strings.HasPrefix(state, "follows node ") }

// Nodes are the nodes of one replica group, indexed by id: a standalone broker or a cluster. Methods that take ids
// apply to all nodes if there are none.
type Nodes []*Node

func (ns Nodes) pick(ids []int) Nodes {
	return slices.DeleteFunc(slices.Clone(ns), func(n *Node) bool { return len(ids) > 0 && !slices.Contains(ids, n.ID) })
}

// Join writes the cluster's settings into the configuration of one node. For via, see ClusterOptions.
func (ns Nodes) Join(id int, via func(from, to int, addr string) string) {
	peers := make([]map[string]any, len(ns))
	for to, n := range ns {
		peers[to] = map[string]any{"node_id": to, "addr": n.PeerAddr, "client_addr": n.ClientAddr}
		if via != nil && to != id {
			peers[to]["addr"] = via(id, to, n.PeerAddr)
		}
		if n.Kafka {
			peers[to]["kafka_addr"] = n.KafkaAddr
		}
	}
	n := ns[id]
	n.Config["node_id"], n.Config["peers"], n.Config["listen_peer"] = id, peers, n.PeerAddr
}

// Launch starts the nodes that are not running, without waiting for them.
func (ns Nodes) Launch(ids ...int) (err error) {
	for _, n := range ns.pick(ids) {
		if !n.Running() {
			err = errors.Join(err, n.Launch())
		}
	}
	return err
}

// Kill ends nodes with SIGKILL.
func (ns Nodes) Kill(ids ...int) {
	for _, n := range ns.pick(ids) {
		n.Kill()
	}
}

// AwaitHealthy waits until one round of probes finds all the nodes healthy.
func (ns Nodes) AwaitHealthy(ctx context.Context, ids ...int) error {
	nodes := ns.pick(ids)
	return await.Poll(ctx, "the nodes are healthy", func() error {
		for _, n := range nodes {
			if err := n.Probe(Healthy); err != nil {
				return errors.Join(err, await.Permanent(nodes.Crashed()))
			}
		}
		return nil
	})
}

// Leader waits until one of the nodes serves writes, and returns its id.
func (ns Nodes) Leader(ctx context.Context, ids ...int) (leader int, err error) {
	wanted := Leads
	if len(ns) == 1 {
		wanted = Healthy
	}
	err = await.Poll(ctx, "a node leads", func() error {
		var states []string
		for _, n := range ns.pick(ids) {
			err := n.Probe(wanted)
			if err == nil {
				leader = n.ID
				return nil
			}
			states = append(states, err.Error()) // the others may still elect a leader after a crash
		}
		return errors.New(strings.Join(states, "; "))
	})
	return leader, err
}

// Crashed returns the errors of the nodes that have crashed.
func (ns Nodes) Crashed() (err error) {
	for _, n := range ns {
		err = errors.Join(err, n.Crashed())
	}
	return err
}

// CheckSums is Daemon.CheckSums for a standalone broker that runs, or for the node that leads throughout the check.
func (ns Nodes) CheckSums() error {
	for _, n := range ns {
		if !n.Running() {
			continue
		}
		d := n.Daemon()
		if len(ns) == 1 {
			_, err := d.CheckSums()
			return err
		}
		ok, before, err := d.Health()
		if err != nil || !Leads(ok, before) {
			continue
		}
		_, err = d.CheckSums()
		if err != nil && n.Probe(func(ok bool, now string) bool { return ok && now == before }) == nil {
			return fmt.Errorf("%s, %s: %w", n.Name, before, err)
		}
	}
	return nil
}

// Logs returns the end of each node's log, which may span several lives.
func (ns Nodes) Logs() string {
	var text strings.Builder
	for _, n := range ns {
		if d := n.Daemon(); d != nil {
			fmt.Fprintf(&text, "--- %s:\n%s", n.Name, logTail(d.logPath, 0))
		}
	}
	return text.String()
}

// Addrs returns the client addresses, separated by commas.
func (ns Nodes) Addrs() string { return ns.list(func(n *Node) string { return n.ClientAddr }) }

// AdminAddrs returns the admin addresses, separated by commas.
func (ns Nodes) AdminAddrs() string { return ns.list(func(n *Node) string { return n.AdminAddr }) }

// KafkaAddrs returns the Kafka addresses, separated by commas.
func (ns Nodes) KafkaAddrs() string { return ns.list(func(n *Node) string { return n.KafkaAddr }) }

func (ns Nodes) list(addr func(*Node) string) string {
	addrs := make([]string, len(ns))
	for i, n := range ns {
		addrs[i] = addr(n)
	}
	return strings.Join(addrs, ",")
}
