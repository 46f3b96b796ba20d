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
func (s *Server) offline(leader int) (ids []int32) {
	if s.opts.Cluster == nil {
		return nil
	}
	for _, p := range s.opts.Cluster.Peers() {
		if p.ID != leader && (!p.Connected || !p.Current) {
			ids = append(ids, int32(p.ID))
		}
	}
	return ids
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
		if !slices.Contains(p.offline, n.id) {
			p.brokers, p.inSync = append(p.brokers, n), append(p.inSync, n.id)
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
		s.endpoints.Store(&endpoints)
	}
	return err
}

func (s *Server) nodes() []endpoint { return *s.endpoints.Load() }
