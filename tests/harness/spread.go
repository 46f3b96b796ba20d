package harness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const retryPause = 20 * time.Millisecond

// GroupsOptions say how to start replica groups.
type GroupsOptions struct {
	// Binary is the path of mortard.
	Binary string
	// Count is the number of groups. They are named g0, g1 and so on.
	Count int
	// Clustered makes each group three nodes instead of a standalone broker.
	Clustered bool
	// Config are further keys of the JSON configuration of all brokers.
	Config map[string]any
	// Token authenticates the requests that the harness makes. It needs the admin grant on "*".
	Token string
	// Kafka turns the Kafka listeners on.
	Kafka bool
}

// ReplicaGroup is a standalone broker or a cluster that keeps its addresses across restarts.
type ReplicaGroup struct {
	Name      string
	ClusterID [16]byte
	// Addrs are the client addresses of the nodes.
	Addrs []string
	// Broker is set for a standalone group, and Cluster otherwise.
	Broker  *Daemon
	Cluster *Cluster

	token      string
	standalone *Node
}

// Groups are replica groups whose routes the caller sets, in place of a controller.
type Groups []*ReplicaGroup

// ReplicaGroup returns a view of running nodes through which to set routes. For token, see GroupsOptions.
func (ns Nodes) ReplicaGroup(ctx context.Context, name, token string) (*ReplicaGroup, error) {
	g := &ReplicaGroup{Name: name, Addrs: strings.Split(ns.Addrs(), ","), token: token}
	if len(ns) == 1 {
		g.standalone, g.Broker = ns[0], ns[0].Daemon()
	} else {
		g.Cluster = &Cluster{nodes: ns, view: true}
	}
	return g, g.learnID(ctx)
}

func (g *ReplicaGroup) learnID(ctx context.Context) error {
	return g.Do(ctx, func(c *Conn) error {
		g.ClusterID = c.Broker.ClusterID
		if g.ClusterID == [16]byte{} {
			return fmt.Errorf("no cluster id yet: %w", protocol.CodeBackpressure)
		}
		return nil
	})
}

// Addr returns the group's client addresses, separated by commas.
func (g *ReplicaGroup) Addr() string { return strings.Join(g.Addrs, ",") }

// Share returns a share of this group for a route.
func (g *ReplicaGroup) Share(partitions int) protocol.Share {
	return protocol.Share{Group: g.Name, ClusterID: g.ClusterID, Addrs: g.Addrs, Partitions: uint16(partitions)}
}

// Kill ends all of the group's processes with SIGKILL.
func (g *ReplicaGroup) Kill() {
	if g.Cluster != nil {
		g.Cluster.Close()
	} else if g.standalone != nil {
		g.standalone.Kill()
	} else if g.Broker != nil {
		g.Broker.Kill()
	}
}

// Restart starts a group again after Kill and waits until it serves.
func (g *ReplicaGroup) Restart(ctx context.Context) error {
	if g.Cluster != nil {
		return g.Cluster.start(ctx)
	}
	d, err := Start(ctx, g.standalone.Options)
	if err == nil {
		g.standalone.life.Store(d)
		g.Broker = d
	}
	return err
}

// Do calls f with a new connection that follows routes. It tries one node after another for as long as the error is one of the network, of
// leadership, or retriable.
func (g *ReplicaGroup) Do(ctx context.Context, f func(*Conn) error) error {
	for i := 0; ; i++ {
		c, err := DialRoutes(g.Addrs[i%len(g.Addrs)], g.token)
		if err == nil {
			err = f(c)
			c.Close()
		}
		if code, refused := protocol.CodeOf(err); err == nil || (refused && !code.Retriable() && code < protocol.CodeQuorumLost) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("replica group %s: %w: %w", g.Name, ctx.Err(), err)
		case <-time.After(retryPause):
		}
	}
}

// SetRoute stores a route in this group. settings are the topic's as JSON, or nil.
func (g *ReplicaGroup) SetRoute(ctx context.Context, r protocol.TopicRoute, settings []byte) error {
	frame := (&protocol.SetRoute{Route: r, Settings: settings}).AppendFrame(nil)
	return g.Do(ctx, func(c *Conn) error {
		_, err := c.Request(protocol.OpSetRoute, frame)
		return err
	})
}

// SetRoute stores a route in every group, starting with the last: a group that was added gets its share before the others name it.
func (gs Groups) SetRoute(ctx context.Context, r protocol.TopicRoute, settings []byte) error {
	for i := len(gs) - 1; i >= 0; i-- {
		if err := gs[i].SetRoute(ctx, r, settings); err != nil {
			return err
		}
	}
	return nil
}

// Spread creates an active spread topic of which group i holds partitions[i]. Groups beyond the list store only the route.
func (gs Groups) Spread(ctx context.Context, topic string, partitions ...int) (protocol.TopicRoute, error) {
	r := protocol.TopicRoute{Topic: topic, ID: rand.Uint64() | 1, Epoch: 1, State: protocol.RouteActive}
	for i, n := range partitions {
		r.Shares = append(r.Shares, gs[i].Share(n))
	}
	r.KeyPartitions = uint16(r.Partitions())
	return r, gs.SetRoute(ctx, r, nil)
}

// Grow appends a share in the first group that has none, and returns the new route.
func (gs Groups) Grow(ctx context.Context, r protocol.TopicRoute, partitions int) (protocol.TopicRoute, error) {
	r = r.Clone()
	r.Epoch++
	r.Shares = append(r.Shares, gs[len(r.Shares)].Share(partitions))
	return r, gs.SetRoute(ctx, r, nil)
}

// Delete deletes a spread topic and frees its name.
func (gs Groups) Delete(ctx context.Context, r protocol.TopicRoute) error {
	for _, state := range []protocol.RouteState{protocol.RouteDeleting, protocol.RouteDeleted} {
		r.Epoch, r.State = r.Epoch+1, state
		if err := gs.SetRoute(ctx, r, nil); err != nil {
			return err
		}
	}
	return nil
}

// Close kills all groups.
func (gs Groups) Close() {
	for _, g := range gs {
		g.Kill()
	}
}
