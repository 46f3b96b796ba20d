package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// spreadProducer is the state that a Producer needs only on a spread topic.
type spreadProducer struct {
	client            *Client // the application's Client, which follows routes
	keyPartitionCount uint16
	stopFollowing     func()
	balancer          balancer // guarded by the Producer's lock
}

// producerPlacement is the state that a session needs only on a spread topic. It is guarded by the Producer's lock.
type producerPlacement struct {
	replicaGroup   string
	index          int   // in Route.Shares
	lastConnectErr error // of the last failed connection
	health         replicaGroupHealth
}

// wrapError adds the replica group to err. It accepts a nil receiver.
func (s *producerPlacement) wrapError(err error) error {
	if s == nil {
		return err
	}
	return &ShareError{s.replicaGroup, err}
}

// openSpread starts a session for each share of r, and waits until messages can be sent.
func (p *Producer) openSpread(ctx context.Context, c *Client, r *Route) error {
	p.topic = Topic{Name: r.Topic}
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.followRoute(c, r)
	if err == nil {
		err = p.awaitPlacements(ctx)
	}
	if err != nil {
		p.stop(nil)
		return fmt.Errorf("spread topic %q: %w", r.Topic, err)
	}
	return nil
}

// followRoute starts a session for each share of r, and watches the route to start sessions for shares that are added
// later. The caller holds the lock.
func (p *Producer) followRoute(c *Client, r *Route) error {
	p.spread = &spreadProducer{client: c, keyPartitionCount: r.KeyPartitions}
	p.spread.stopFollowing = c.followRoute(r, func(r *Route, err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if err == nil {
			err = p.addNewPlacements(r)
		}
		if err != nil {
			p.stop(err)
		}
	})
	return p.addNewPlacements(r)
}

// addNewPlacements starts sessions for the new shares of r, unless the Producer is closing.
func (p *Producer) addNewPlacements(r *Route) error {
	p.newestRoute.Store(r)
	for i := len(p.sessions); i < len(r.Shares) && !p.closed; i++ {
		share := r.Shares[i]
		inner, err := p.spread.client.ShareClient(share)
		if err == nil {
			err = p.addSession(inner, Topic{Name: r.Topic, Partitions: share.Partitions},
				&producerPlacement{replicaGroup: share.Group, index: i})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitPlacements waits until one session is connected, and then briefly for the others. The second wait lets even a
// short-lived Producer spread its messages over the replica groups.
func (p *Producer) awaitPlacements(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, link.CallTimeout)
	defer cancel()
	for !slices.ContainsFunc(p.sessions, func(s *producerSession) bool { return s.placement.health.connected }) {
		if p.closed {
			return cmp.Or(p.err, ErrClosed)
		}
		if err := p.awaitWakeup(ctx); err != nil {
			var causes []error
			for _, s := range p.sessions {
				if s.placement.lastConnectErr != nil {
					causes = append(causes, s.placement.wrapError(s.placement.lastConnectErr))
				}
			}
			return fmt.Errorf("no replica group is available: %w", link.WithLastError(err, errors.Join(causes...)))
		}
	}
	grace, cancel := context.WithTimeout(ctx, hedgeDelay)
	defer cancel()
	connecting := func(s *producerSession) bool {
		return !s.placement.health.connected && s.placement.lastConnectErr == nil && s.endErr == nil
	}
	for grace.Err() == nil && slices.ContainsFunc(p.sessions, connecting) {
		_ = p.awaitWakeup(grace) // its only error is the end of the grace period
	}
	return nil
}

// balancedPartition picks the partition of a message without key.
func (p *Producer) balancedPartition(size int) *producerPartition {
	return p.spread.balancer.pick(p.sessions, size, balanceClock()).nextPartition()
}

// bindPlacement checks that l is connected to the leader of the session's replica group. On the first connection it
// also looks up the topic's id and key hash there. No message is sent to a replica group that fails this check.
func (s *producerSession) bindPlacement(l *link.Conn) error {
	defer func(was time.Duration) { l.ReadTimeout = was }(l.ReadTimeout)
	l.ReadTimeout = min(l.ReadTimeout, s.client.cfg.DialTimeout)
	if err := l.CheckLeader(); err != nil {
		return err
	}
	if err := s.checkRoute(l); err != nil {
		return err
	}
	if s.everConnected {
		return s.client.bindTopic(l, &s.localTopic, &s.binding)
	}
	var found keyHashLookupResult
	flags := keyHashLookupFlags(l.BrokerInfo.Features)
	result, err := s.client.lookUpOnConn(l, &s.localTopic, flags)
	if err == nil {
		err = found.decode(flags, result)
	}
	if err == nil {
		s.localTopic.ID, s.binding = found.TopicID, topicBinding{}
		err = s.client.bindTopic(l, &s.localTopic, &s.binding)
	}
	if err != nil {
		return err
	}
	// Check the route again. The lookups were by name, and another topic could have taken the name meanwhile.
	if err := s.checkRoute(l); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keyHash = found.hash // all shares have the same
	return nil
}

// checkRoute returns an error unless l's replica group holds the session's share of the active route. The replica group
// may merely not have the latest route yet, so the error does not end the session. If the topic was deleted,
// followRoute detects that.
func (s *producerSession) checkRoute(l *link.Conn) error {
	var answer protocol.RouteResult
	result, err := l.RoundTrip(protocol.OpRoute, (&protocol.RouteQuery{Topic: s.topic.Name}).AppendFrame(nil))
	if err == nil {
		err = answer.Decode(result)
	}
	// A route conflict is treated as a missing route, because a restored replica group may be the last to learn that it
	// holds its share again.
	if err != nil && !errors.Is(err, protocol.CodeRouteConflict) {
		return fmt.Errorf("route of %q: %w", s.topic.Name, err)
	}
	if len(answer.Routes) == 1 {
		r := &answer.Routes[0]
		if r.ID == s.newestRoute.Load().ID && r.State == protocol.RouteActive &&
			r.ShareOf(l.BrokerInfo.ClusterID) == s.placement.index {
			return nil
		}
	}
	return &Error{Code: protocol.CodeRouteNotActive, Message: fmt.Sprintf("%s has no active share of topic %q", l.Addr, s.topic.Name)}
}

// onPlacementDown records why the session has no connection. It also requests a refresh of the route, because the
// replica group may have moved or the topic may have been deleted.
func (s *producerSession) onPlacementDown(cause error) {
	s.placement.lastConnectErr = cause
	s.spread.client.refreshRoute(s.topic.Name)
	s.wakeWaiters()
}

// wakeSenders wakes the blocked senders so that they choose a replica group again. It is called every tick, because a
// group's health changes with time as well as with responses.
func (p *Producer) wakeSenders() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeWaiters()
}
