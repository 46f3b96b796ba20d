package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

// An adoption turns a plain topic into a spread topic. The existing partitions become its first share, which is the
// part that one replica group holds. The share keeps the topic's id, partitions and deduplication state. From then on,
// the broker refuses requests for the topic on connections that do not follow routes. A session treats that refusal
// like a lost connection. It continues on the first share's client, and resends everything that it had in flight.

// adoption has the route and the client with which a session continues after its plain topic has become a spread topic.
type adoption struct {
	route           *Route
	placementClient *Client // the client of the first share
}

// isAdoptionError reports whether err means that the topic of one of c's sessions is no longer plain.
func (c *Client) isAdoptionError(err error) bool {
	return !c.cfg.ShowPlacementsAsTopics && errors.Is(err, ErrSpreadTopic)
}

// findAdoption checks whether the plain topic t has become a spread topic, and returns the adoption if so. cause is the
// error that ended the session's connection, and is returned unchanged if it means something else. Any other error says
// why the session cannot continue on the spread topic.
func (c *Client) findAdoption(ctx context.Context, t Topic, b topicBinding, cause error) (*adoption, error) {
	if !c.isAdoptionError(cause) {
		return nil, cause
	}
	ctx, cancel := netdial.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	a, err := c.lookUpAdoption(ctx, t, b)
	// Drop the error's type, so that the application does not mistake this internal timeout for its own deadline.
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New(err.Error())
	}
	if err != nil {
		return nil, fmt.Errorf("topic %q is now a spread topic: %w", t.Name, err)
	}
	return a, nil
}

// lookUpAdoption returns the adoption of t. It fails if the spread topic of that name is a new topic instead.
func (c *Client) lookUpAdoption(ctx context.Context, t Topic, b topicBinding) (*adoption, error) {
	recreated := &topicReplacedError{"the plain topic was deleted"}
	r, err := c.fetchRoute(ctx, t.Name, c.routeSourceClients(t.Name))
	switch {
	case err != nil:
		return nil, err
	case r == nil:
		return nil, errors.New("its route has not reached this node yet")
	case r.ShareOf(c.ClusterID()) != 0:
		return nil, recreated
	}
	share, err := c.ShareClient(r.Shares[0])
	if err != nil {
		return nil, err
	}
	local, err := share.lookUpLocal(ctx, t.Name)
	if err != nil {
		return nil, err
	}
	incarnation, err := share.localIncarnation(ctx, t.Name)
	if err != nil {
		return nil, err
	}
	if local.ID != t.ID || (b.hasIncarnation && incarnation != b.knownIncarnation) {
		return nil, recreated
	}
	return &adoption{r, share}, nil
}

// Relocate implements link.RelocatingSession.
func (s *producerSession) Relocate(ctx context.Context, cause error) (*link.Link, error) {
	a, err := s.client.findAdoption(ctx, s.localTopic, s.binding, cause)
	if a == nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil { // the Producer has stopped, and would never stop a route watcher started now
		return nil, ErrClosed
	}
	first, owner := a.route.Shares[0], s.client
	s.localTopic.Partitions = first.Partitions // the topic may have grown just before its adoption
	s.addPartitions()
	s.client, s.placement = a.placementClient, &producerPlacement{replicaGroup: first.Group}
	if err := s.followRoute(owner, a.route); err != nil {
		s.stop(err)
	}
	return a.placementClient.link, nil
}

// Relocate implements link.RelocatingSession.
func (f *fetcher) Relocate(ctx context.Context, cause error) (*link.Link, error) {
	a, err := f.client.findAdoption(ctx, f.topic, f.binding, cause)
	if a == nil {
		return nil, err
	}
	f.client, f.nodeSelector = a.placementClient, a.placementClient.newReadNodeSelector(f.topic.Name)
	f.onAdoption(a.route)
	return a.placementClient.link, nil
}

// Relocate implements link.RelocatingSession.
func (s *txSession) Relocate(ctx context.Context, cause error) (*link.Link, error) {
	a, err := s.connClient.findAdoption(ctx, s.topic, s.binding, cause)
	if a == nil {
		return nil, err
	}
	s.connClient, s.replicaGroup = a.placementClient, a.route.Shares[0].Group
	s.onAdoption(a.route)
	return a.placementClient.link, nil
}

// adoptableSet is the sessionSet of a plain topic that may become a spread topic while it is in use. It uses
// plainSession until then, and spreadSessions afterward.
type adoptableSet[T any] struct {
	plainSession   singleSessionSet[T]
	spreadSessions atomic.Pointer[placementSessions[T]]

	mu      sync.Mutex // serializes adopt and stop
	stopped bool
}

// adopt switches the set to the sessions of a spread topic. The existing session becomes the session of the first
// share. If the argument more is true, the other shares are opened too; see placementSessions.start.
func (s *adoptableSet[T]) adopt(shares *placementSessions[T], more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		shares.cancel(ErrClosed)
		return
	}
	slots := shares.currentView.Load().slots
	slots[0].session.Store(s.plainSession.sessionList[0])
	close(slots[0].opened)
	for _, slot := range slots[1:] {
		slot.addedLater = true
	}
	shares.start(more)
	s.spreadSessions.Store(shares)
}

func (s *adoptableSet[T]) activeSet() sessionSet[T] {
	if shares := s.spreadSessions.Load(); shares != nil {
		return shares
	}
	return &s.plainSession
}

func (s *adoptableSet[T]) topic() Topic { return s.activeSet().topic() }

func (s *adoptableSet[T]) sessions() []*T { return s.activeSet().sessions() }

func (s *adoptableSet[T]) unreachableReplicaGroups(down func(*T) bool) []string {
	return s.activeSet().unreachableReplicaGroups(down)
}

func (s *adoptableSet[T]) joinErrors(errs []error) error { return s.activeSet().joinErrors(errs) }

func (s *adoptableSet[T]) stop() []*T {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	return s.activeSet().stop()
}
