package rows

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// defaultHeartbeat is the default of lease_heartbeat_ms.
const defaultHeartbeat = 100 * time.Millisecond

// appCluster is three nodes that serve applications in other processes for one turn, and lose their leader in it.
type appCluster struct {
	nodes     harness.Nodes
	heartbeat time.Duration
	kit       *clientapp.Kit
	apps      []*clientapp.App
	// live has the ids of the nodes without a fault.
	live []int
	// lostEpoch is that of the leader that had the fault.
	lostEpoch int
}

// withAppCluster runs fn on a new cluster of the entrant's broker, whose applications have that broker's own clients.
func (e *Entrant) withAppCluster(ctx context.Context, lease time.Duration, fn func(*appCluster) error) error {
	kit, err := e.clientKit(ctx)
	if err != nil {
		return err
	}
	c := &appCluster{heartbeat: min(defaultHeartbeat, lease/4), kit: kit, live: []int{0, 1, 2}}
	settings := map[string]any{"lease_ms": lease.Milliseconds(), "lease_heartbeat_ms": c.heartbeat.Milliseconds()}
	// With WebSocket, a node takes only a third as many connections.
	spec := host.NodeSpec{Count: harness.ClusterSize, Settings: settings, SmallJournals: true,
		WebSocket: e.Row.Failover != nil}
	return e.withNodes(ctx, spec, func(nodes harness.Nodes) error {
		c.nodes = nodes
		defer c.killApps()
		return fn(c)
	})
}

// clientKit builds the applications of the entrant's broker on first use.
func (e *Entrant) clientKit(ctx context.Context) (kit *clientapp.Kit, err error) {
	if e.Server.kit != nil {
		return e.Server.kit, nil
	}
	tree := e.Settings.BaseSource
	if e.System.Name != systems.Base {
		tree, err = harness.RepoRoot()
		if err != nil {
			return nil, err
		}
	}
	if tree == "" {
		return nil, fmt.Errorf("%w: the row builds the base's clients, so --base must be a commit", ErrSkipped)
	}
	e.Server.kit, err = clientapp.Build(ctx, tree, filepath.Join(e.Server.Dir, "apps"))
	return e.Server.kit, err
}

// addrs returns the addresses of the live nodes for a client.
func (c *appCluster) addrs(language clientapp.Language) (addrs []string) {
	for _, id := range c.live {
		if language == clientapp.JavaScript {
			addrs = append(addrs, c.nodes[id].WebSocketAddr)
		} else {
			addrs = append(addrs, c.nodes[id].ClientAddr)
		}
	}
	return addrs
}

func (c *appCluster) createTopic(ctx context.Context, name string) error {
	admin, err := client.Dial(ctx, strings.Join(c.addrs(clientapp.Go), ","))
	if err != nil {
		return err
	}
	_, err = admin.Declare(ctx, name, client.DeclareOptions{Partitions: 1})
	return errors.Join(err, admin.Close())
}

func (c *appCluster) startApp(l clientapp.Language, role clientapp.Role, spec clientapp.Spec) (*clientapp.App, error) {
	spec.Role = role
	app, err := c.kit.Start(l, spec)
	if err == nil {
		c.apps = append(c.apps, app)
	}
	return app, err
}

func (c *appCluster) killApps() {
	for _, app := range c.apps {
		app.Kill()
	}
}

// leader waits until a live node serves writes.
func (c *appCluster) leader(ctx context.Context) (node *harness.Node, epoch int, err error) {
	id, err := c.nodes.Leader(ctx, c.live...)
	if err != nil {
		return nil, 0, err
	}
	err = c.nodes[id].Probe(host.LeadsInEpoch(&epoch))
	return c.nodes[id], epoch, err
}

// loseLeader sends SIGKILL or SIGSTOP to the leader.
func (c *appCluster) loseLeader(ctx context.Context, signal syscall.Signal) error {
	leader, epoch, err := c.leader(ctx)
	if err != nil {
		return err
	}
	c.lostEpoch = epoch
	c.live = slices.DeleteFunc(c.live, func(id int) bool { return id == leader.ID })
	if signal == syscall.SIGKILL {
		leader.Kill()
		return nil
	}
	return leader.Daemon().Signal(signal)
}

// elections returns how many epochs have begun since the fault.
func (c *appCluster) elections(ctx context.Context) (int, error) {
	_, epoch, err := c.leader(ctx)
	return epoch - c.lostEpoch, err
}
