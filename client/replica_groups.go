package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

// ShareError is a failure in one replica group of a spread topic. The other groups are not affected by it.
type ShareError struct {
	Group string
	Err   error
}

func (e *ShareError) Error() string { return fmt.Sprintf("replica group %q: %v", e.Group, e.Err) }
func (e *ShareError) Unwrap() error { return e.Err }

// WithLocalShares makes a Client see only the replica group that it dials, like one from ShareClient. It refuses nodes
// that report another cluster id, unless clusterID is zero. It is for tools: a Producer on such a Client hashes keys
// over the local partitions only.
func WithLocalShares(clusterID [16]byte) Option {
	return func(c *config) { c.link.ShowPlacementsAsTopics, c.link.ClusterID = true, clusterID }
}

// ClusterID returns the id that the Client's own replica group last reported. It is zero if the group has none.
func (c *Client) ClusterID() [16]byte { return c.link.Nodes.ClusterID() }

// ShareClient returns a Client for the replica group that holds a share. It sees the share as a plain topic with local
// partition numbers, and that group's own dead-letter topics, consumer groups and transactions. A Producer on it hashes
// keys over the local partitions only, so use ProducerOptions.Route to keep a key in its partition.
//
// The Client has c's options, connects on first use, and refuses nodes with another cluster id. It belongs to c: its
// Close does nothing.
func (c *Client) ShareClient(s Share) (*Client, error) {
	addrs, err := parseAddrs(strings.Join(s.Addrs, ","))
	if err == nil && s.ClusterID == [16]byte{} {
		err = errors.New("the share has no cluster id")
	}
	if err != nil {
		return nil, &ShareError{s.Group, err}
	}
	g := &c.replicaGroupClients
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, ErrClosed
	}
	if inner := g.clientsByClusterID[s.ClusterID]; inner != nil {
		// Do not apply s.Addrs, which may be outdated. Only the brokers' responses change the addresses.
		return inner, nil
	}
	cfg := c.options
	cfg.link.ShowPlacementsAsTopics, cfg.link.ClusterID = true, s.ClusterID
	cfg.link.Logger = cfg.link.Logger.With("replica_group", s.Group)
	inner := newClient(c.ctx, cfg, addrs)
	inner.isPlacementClient = true
	if g.clientsByClusterID == nil {
		g.clientsByClusterID = map[[16]byte]*Client{}
	}
	g.clientsByClusterID[s.ClusterID], g.clients = inner, append(g.clients, inner)
	return inner, nil
}

// EachShare calls f concurrently for every share of r, with the share's index and its ShareClient, and waits for all
// calls. The error joins one *ShareError for each failure. Requests to a group that is down are retried for a minute
// unless ctx ends first.
func (c *Client) EachShare(ctx context.Context, r Route, f func(ctx context.Context, i int, share *Client) error) error {
	errs := make([]error, len(r.Shares))
	var wg sync.WaitGroup
	for i, s := range r.Shares {
		var inner *Client
		if inner, errs[i] = c.ShareClient(s); errs[i] != nil {
			continue
		}
		wg.Go(func() {
			if err := f(ctx, i, inner); err != nil {
				errs[i] = &ShareError{s.Group, err}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// openPlacement calls open with the share's client until it succeeds, ctx ends, or the broker refuses permanently. If
// the function failed is not nil, it is called with the error of each attempt that will be repeated.
func (c *Client) openPlacement(
	ctx context.Context, s Share, open func(context.Context, *Client) error, failed func(error),
) error {
	inner, err := c.ShareClient(s)
	if err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		if err = open(ctx, inner); err == nil {
			return nil
		}
		if ctx.Err() != nil || !placementMayRecover(err) {
			return &ShareError{s.Group, err}
		}
		if failed != nil {
			failed(&ShareError{s.Group, err})
		}
		if end := ctxtime.Sleep(ctx, c.cfg.RetryBackoff(attempt)); end != nil {
			return &ShareError{s.Group, link.WithLastError(end, err)}
		}
	}
}

// placementMayRecover reports whether a share that failed with err is worth another attempt. That includes an unknown
// topic, because a replica group may create its share only after the client has seen the route.
func placementMayRecover(err error) bool {
	code, refused := protocol.CodeOf(err)
	if !refused {
		return !errors.Is(err, ErrClosed)
	}
	return code.Retriable() || link.IsRedirect(err) || link.IsNoQuorum(code) || code == protocol.CodeUnknownTopic || code == protocol.CodeSpreadTopic
}

// ensurePlacementClients returns the clients of r's shares, and creates those that do not exist yet. Their replica
// groups can then be asked for routes. The result is empty after Close, and with WithLocalShares.
func (c *Client) ensurePlacementClients(r *Route) []*Client {
	var clients []*Client
	for i := 0; i < len(r.Shares) && !c.cfg.ShowPlacementsAsTopics; i++ {
		if inner, err := c.ShareClient(r.Shares[i]); err == nil {
			clients = append(clients, inner)
		}
	}
	return clients
}

// replicaGroupClients holds the share clients of a Client: one for each replica group that it knows.
type replicaGroupClients struct {
	mu                 sync.Mutex
	closed             bool
	clientsByClusterID map[[16]byte]*Client // by cluster id; a restored group is also listed under its former ids
	clients            []*Client            // only appended to
}

func (g *replicaGroupClients) all() []*Client {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clip(g.clients)
}

// updateAddrs gives the known groups the addresses that a broker has just reported.
func (g *replicaGroupClients) updateAddrs(shares ...Share) {
	for _, s := range shares {
		addrs, err := parseAddrs(strings.Join(s.Addrs, ","))
		if err != nil {
			continue // ShareClient reports it
		}
		for _, inner := range g.all() {
			inner.link.Nodes.ReplaceAddrs(s.ClusterID, addrs)
		}
	}
}

// onPlacementMoved updates a share's client with the share's current addresses and, after a restore, with its new
// cluster id. The sessions on that client continue with the new nodes.
func (g *replicaGroupClients) onPlacementMoved(from, to Share) {
	if from.ClusterID != to.ClusterID {
		g.switchCluster(from, to)
	}
	g.updateAddrs(to)
}

// switchCluster points a replica group's client at the group's restored copy, which has a new cluster id.
func (g *replicaGroupClients) switchCluster(from, to Share) {
	g.mu.Lock()
	defer g.mu.Unlock()
	inner := g.clientsByClusterID[from.ClusterID]
	if inner == nil {
		return
	}
	if addrs, err := parseAddrs(strings.Join(to.Addrs, ",")); err == nil {
		inner.link.Nodes.ReplaceAddrs(from.ClusterID, addrs) // before its sessions reconnect
	}
	if g.clientsByClusterID[to.ClusterID] == nil {
		g.clientsByClusterID[to.ClusterID] = inner
	}
	if !inner.link.Nodes.PinClusterID(to.ClusterID) {
		return
	}
	inner.link.Disconnect(fmt.Errorf("replica group %q has a new cluster id", to.Group))
}

func (g *replicaGroupClients) close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	for _, inner := range g.all() {
		inner.close()
	}
}
