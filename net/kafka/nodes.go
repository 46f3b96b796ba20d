package kafka

import (
	"context"
	"errors"
	"slices"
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

// offline returns the ids of the nodes that are unreachable or not current. The leader is never among them.
//
// Followers report themselves current only a moment after an election, which is just when clients ask. A client that
// learned of no other broker could not outlive the leader, so connected nodes count while too few are current.
func (s *Server) offline(leader int) []int32 {
	if s.opts.Cluster == nil {
		return nil
	}
	var unreachable, lagging []int32
	peers := s.opts.Cluster.Peers()
	for _, p := range peers {
		switch {
		case p.ID == leader:
		case !p.Connected:
			unreachable = append(unreachable, int32(p.ID))
		case !p.Current:
			lagging = append(lagging, int32(p.ID))
		}
	}
	if 2*(len(unreachable)+len(lagging)) > len(peers) {
		return unreachable
	}
	return append(unreachable, lagging...)
}

// placement is where every partition is at one moment. A response takes it once, so that its parts agree.
type placement struct {
	brokers                   []endpoint
	replicas, inSync, offline []int32
}

func (c *conn) placement() placement {
	p := placement{offline: c.s.offline(c.View.Leader)}
	for _, n := range c.endpoints() {
		p.replicas = append(p.replicas, n.id)
		online := !slices.Contains(p.offline, n.id)
		if online {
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
