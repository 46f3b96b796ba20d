package kafka

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
)

// Cluster connects the listener with the other nodes. Its methods are called from any goroutine.
type Cluster interface {
	// Peers returns the state of every node but this one.
	Peers() []Peer
	// Forward sends a request to another node, whose Server.ServeForwarded serves it at most once. After an error other
	// than ErrDeclined, the request may have been served.
	Forward(ctx context.Context, node int, request []byte) (response []byte, err error)
}

// ErrDeclined is the error of Cluster.Forward after which the request has had no effect.
var ErrDeclined = errors.New("the node cannot serve the request at the moment")

// Peer is what this node knows of another one.
type Peer struct {
	ID        int
	Connected bool
	// Current is set if the node has the committed data and keeps up with the leader.
	Current bool
}

const (
	// A connected node that lags behind the leader stays in the broker list for maxLagSamples samples, which are taken
	// every lagSampleInterval.
	lagSampleInterval = time.Second
	maxLagSamples     = 30
)

// lagTracker distinguishes a node that lags briefly from one that is being refilled or repaired and serves no clients.
// A briefly lagging node must stay in the broker list: a former leader lags while it reopens its data, and librdkafka's
// transactions can hang if their coordinator leaves the list while it is still connected.
type lagTracker struct {
	// laggingSampleCounts has, by node id, the number of consecutive samples in which a connected node was lagging.
	laggingSampleCounts atomic.Pointer[map[int]int]
}

func (w *lagTracker) run(ctx context.Context, cluster Cluster) {
	for ctxtime.Sleep(ctx, lagSampleInterval) == nil {
		w.sample(cluster.Peers())
	}
}

func (w *lagTracker) sample(peers []Peer) {
	next := map[int]int{}
	for _, p := range peers {
		if p.Connected && !p.Current {
			next[p.ID] = w.laggingSampleCount(p.ID) + 1
		}
	}
	w.laggingSampleCounts.Store(&next)
}

func (w *lagTracker) laggingSampleCount(node int) int {
	if samples := w.laggingSampleCounts.Load(); samples != nil {
		return (*samples)[node]
	}
	return 0
}

// unavailableNodes returns the ids of the nodes that are offline, and of those that only lag. The leader is in neither
// list.
//
// Clients ask for metadata right after an election, when the followers have not yet reported that they are current.
// A client that was told of no broker but the leader would be stranded if that leader failed. So while fewer than a
// majority of the nodes are current, all connected nodes are treated as current.
func (s *Server) unavailableNodes(leader int) (offline, lagging []int32) {
	if s.opts.Cluster == nil {
		return nil, nil
	}
	var recovering []int32
	peers := s.opts.Cluster.Peers()
	for _, p := range peers {
		switch {
		case p.ID == leader, p.Connected && p.Current:
		case !p.Connected:
			offline = append(offline, int32(p.ID))
		case s.lagTracker.laggingSampleCount(p.ID) > maxLagSamples:
			recovering = append(recovering, int32(p.ID))
		default:
			lagging = append(lagging, int32(p.ID))
		}
	}
	if 2*(len(offline)+len(recovering)+len(lagging)) > len(peers) {
		return offline, nil
	}
	return append(offline, recovering...), lagging
}

// brokerSnapshot is the state of the brokers and replicas at one moment. Each response is built from a single snapshot,
// so that it is consistent.
type brokerSnapshot struct {
	brokers                   []endpoint
	replicas, inSync, offline []int32
	// layout has the other replica groups of the Kafka cluster, if there are any.
	layout homelink.Layout
}

func (c *conn) snapshotBrokers() brokerSnapshot {
	layout := c.s.homeLink.Layout(c.Context, &c.View, c.viaExternalPort)
	offline, lagging := c.s.unavailableNodes(c.View.Leader)
	// A node that knows no leader or reaches no peer lists all brokers. It may be the one that is cut off, and its
	// clients may still reach the others.
	listsAll := c.View.Leader < 0 || c.s.isIsolated()
	p := brokerSnapshot{offline: offline, layout: layout}
	for _, n := range c.advertisedEndpoints() {
		p.replicas = append(p.replicas, n.id)
		online := !slices.Contains(p.offline, n.id)
		if online && !slices.Contains(lagging, n.id) {
			p.inSync = append(p.inSync, n.id)
		}
		if online || listsAll {
			p.brokers = append(p.brokers, n)
		}
	}
	return p
}

func (s *Server) isIsolated() bool {
	return s.opts.Cluster != nil && !reachesMajority(s.opts.Cluster.Peers())
}

// isIsolatedFollower reports whether this node has lost both peers, but still names the leader until its lease ends.
func (s *Server) isIsolatedFollower(v *engine.View) bool {
	return v.Leader >= 0 && !v.Writable && s.isIsolated()
}

// SetNodes replaces Options.Nodes. Clients learn the new addresses with their next metadata request.
func (s *Server) SetNodes(nodes []Node) error {
	o := s.opts
	o.Nodes = nodes
	endpoints, err := o.validateAndParseNodes()
	if err == nil {
		err = s.externalPort.setEndpoints(o)
	}
	if err == nil {
		s.endpoints.Store(&endpoints)
	}
	return err
}

func (s *Server) nodeEndpoints() []endpoint { return *s.endpoints.Load() }
