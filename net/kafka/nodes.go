package kafka

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
)

// Cluster connects the listener with the other nodes. Its methods are called from any goroutine.
type Cluster interface {
	// Peers returns the state of every node but this one.
	Peers() []Peer
	// Forward has a node's Server.ServeForwarded serve a request, at most once. After an error other than
	// ErrCannotForward and ErrDeclined, the request may have been served.
	Forward(ctx context.Context, node int, request []byte) (response []byte, err error)
}

// Errors of Cluster.Forward after which the request has had no effect.
var (
	ErrCannotForward = errors.New("the node runs a version that serves no forwarded requests")
	ErrDeclined      = errors.New("the node cannot serve the request at the moment")
)

// Peer is what this node knows of another one.
type Peer struct {
	ID        int
	Connected bool
	// Current reports that the node has the committed data and keeps up with the leader.
	Current bool
}

const (
	// A connected node that is not current stays among the brokers for maxLagSamples times lagSampleInterval.
	lagSampleInterval = time.Second
	maxLagSamples     = 30
)

// lagTracker distinguishes a node that lags briefly from one that is being refilled or repaired and serves no clients.
// A briefly lagging node must stay in the broker list: a former leader lags while it reopens its data, and librdkafka's
// transactions can hang if their coordinator leaves the list while it is still connected.
type lagTracker struct {
	// samples has, for each connected node, the consecutive samples in which it was not current.
	samples atomic.Pointer[map[int]int]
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
			next[p.ID] = w.count(p.ID) + 1
		}
	}
	w.samples.Store(&next)
}

func (w *lagTracker) count(node int) int {
	if samples := w.samples.Load(); samples != nil {
		return (*samples)[node]
	}
	return 0
}

// unavailableNodes returns the ids of the nodes that are offline, and of those that only lag. The leader is in neither
// list.
//
// Followers report themselves current only a moment after an election, which is just when clients ask. A client that
// learned of no other broker could not outlive the leader, so all connected nodes count while too few are current.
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
		case s.lags.count(p.ID) > maxLagSamples:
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

// placement is a snapshot of the brokers and replicas. A response uses only one, so that it is consistent.
type placement struct {
	brokers                   []endpoint
	replicas, inSync, offline []int32
	// layout has the other replica groups of the Kafka cluster, if there are any.
	layout homelink.Layout
}

func (c *conn) placement() placement {
	layout := c.s.link.Layout(c.Context, &c.View, c.external)
	offline, lagging := c.s.unavailableNodes(c.View.Leader)
	p := placement{offline: offline, layout: layout}
	for _, n := range c.endpoints() {
		p.replicas = append(p.replicas, n.id)
		online := !slices.Contains(p.offline, n.id)
		if online && !slices.Contains(lagging, n.id) {
			p.inSync = append(p.inSync, n.id)
		}
		// A node without a leader may be the one that is cut off, and must not keep its clients from the others.
		if online || c.View.Leader < 0 {
			p.brokers = append(p.brokers, n)
		}
	}
	return p
}

// SetNodes replaces Options.Nodes. Clients learn the new addresses with their next metadata request.
func (s *Server) SetNodes(nodes []Node) error {
	o := s.opts
	o.Nodes = nodes
	endpoints, err := o.prepare()
	if err == nil {
		err = s.external.setNodes(o)
	}
	if err == nil {
		s.endpoints.Store(&endpoints)
	}
	return err
}

func (s *Server) nodes() []endpoint { return *s.endpoints.Load() }
