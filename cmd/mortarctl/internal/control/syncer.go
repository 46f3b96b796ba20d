package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// requestTimeout is how long a group may take to respond before it counts as down. It outlasts an ordinary
	// failover.
	requestTimeout = 5 * time.Second
	// relistInterval is how long a syncer trusts its copy of a group's routes. Only a deposed controller can outdate that copy.
	relistInterval = 30 * time.Second
)

// view is what a syncer found in one pass over its group. It is immutable.
type view struct {
	group    Group // as registered at the time
	revision int64 // of the registry that the pass worked from
	down     error // if set, the maps are empty
	// held has the group's routes after the pass, by topic.
	held map[string]protocol.TopicRoute
	// offers has the outcome for each route of the registry that the pass covered, by route id.
	offers map[uint64]offer
	// lagging is the group's Group.Lagging.
	lagging []string
	kafka   kafkaView
}

// offer is the outcome of bringing a group in line with one epoch of a route.
type offer struct {
	topic   string
	epoch   uint64
	removal bool  // for a tombstone
	refusal error // nil: the group is in line
}

// describes reports whether the view is of the group as it is registered now.
func (v *view) describes(g *Group) bool {
	return v != nil && v.group.ClusterID == g.ClusterID && slices.Equal(v.group.Addrs, g.Addrs) && v.group.Leaving == g.Leaving
}

// repeats reports whether the view would lead to the same plan as the one before it.
func (v *view) repeats(before *view) bool {
	return before != nil && v.revision == before.revision && (v.down == nil) == (before.down == nil) &&
		slices.Equal(v.lagging, before.lagging) && reflect.DeepEqual(v.kafka, before.kafka) &&
		maps.EqualFunc(v.held, before.held, func(a, b protocol.TopicRoute) bool { return a.ID == b.ID && a.Epoch == b.Epoch }) &&
		maps.EqualFunc(v.offers, before.offers, func(a, b offer) bool { return (a.refusal == nil) == (b.refusal == nil) })
}

// syncer makes the routes of one replica group match the registry. It belongs to one goroutine.
type syncer struct {
	dial   func(context.Context, Group) (Broker, error)
	broker Broker // nil while disconnected
	held   map[string]protocol.TopicRoute
	listed time.Time
	// claimed is set once the group has been sent a route on this connection. Until it takes one, a restored group answers no query for a route.
	claimed bool
	last    *view
	// definitions may be nil.
	definitions *Definitions
}

// pass brings the group in line with r as far as it can.
func (s *syncer) pass(ctx context.Context, r *Registry, g Group) *view {
	if !s.last.describes(&g) {
		s.disconnect()
		s.last = &view{}
	}
	v := &view{group: g, revision: r.Revision, offers: map[uint64]offer{}}
	err := s.refresh(ctx, g)
	if err == nil {
		err = v.kafka.read(ctx, s.broker)
	}
	if err == nil {
		err = s.removeDeleted(ctx, r, v) // first, because a new topic may have the same name
	}
	switch {
	case err != nil:
	case g.Leaving:
		err = s.forgetAll(ctx, v)
	default:
		err = s.offerTopics(ctx, r, v)
	}
	if err == nil && !v.kafka.awaitsRoutes(r, &g, s.held, v.offers) {
		err = v.kafka.configure(ctx, s.broker, r, &g)
	}
	if err != nil {
		s.disconnect() // the outcome of a request may be unknown, so the next pass lists the routes again
		v.down, v.offers = err, nil
	}
	v.held = maps.Clone(s.held)
	if s.definitions != nil {
		v.lagging = s.definitions.lagging(g.Name)
	}
	s.last = v
	return v
}

func (s *syncer) disconnect() {
	if s.broker != nil {
		s.broker.Close()
	}
	s.broker, s.held, s.listed, s.claimed = nil, nil, time.Time{}, false
}

// refresh connects if necessary, checks that the group has a leader, and lists its routes if that is due.
func (s *syncer) refresh(ctx context.Context, g Group) error {
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if s.broker == nil {
		broker, err := s.dial(ctx, g)
		if err != nil {
			return err
		}
		s.broker = broker
	}
	if err := s.broker.Ping(ctx); err != nil || time.Since(s.listed) < relistInterval {
		return err
	}
	routes, err := s.broker.Routes(ctx)
	if err != nil {
		return err
	}
	s.held, s.listed = make(map[string]protocol.TopicRoute, len(routes)), time.Now()
	for _, r := range routes {
		s.held[r.Topic] = r
	}
	return nil
}

func (s *syncer) offerTopics(ctx context.Context, r *Registry, v *view) error {
	for _, name := range sortedKeys(r.Topics) {
		t := r.Topics[name]
		if t.Route == nil || (t.Growing != "" && t.Growing != v.group.Name) {
			continue
		}
		var err error
		share, holder := t.Share(v.group.Name)
		switch held, ok := s.held[name]; {
		case t.Route.State == protocol.RouteDeleting:
			err = s.deleteShare(ctx, t.Route)
		case holder && share.ClusterID != v.group.ClusterID:
			continue // a restored group would store this as another group's share; the next epoch has its new id
		case ok && v.kafka.holdsBack(r, &t, &held, v.group.Name):
			continue
		case !ok || !held.Equal(&t.Route.TopicRoute):
			s.defineNew(ctx, t.Route, held.State, v.group.Name)
			err = v.kafka.extendGroups(ctx, s.broker, t.Route, &held)
			if err == nil {
				err = s.set(ctx, t.Route.TopicRoute, t.Settings)
			}
		case !s.claimed:
			if err = s.set(ctx, held, nil); Refused(err) {
				s.claimed, err = true, nil // it has the route all the same
			}
		}
		if err != nil && !Refused(err) {
			return err
		}
		if errors.Is(err, protocol.CodeStaleRoute) && s.last.offers[t.Route.ID].refusal == nil {
			s.listed = time.Time{} // the group may have a route that is not in the copy
		}
		if err == nil && holder && t.Growing != "" && t.ExtendedTo == v.group.ClusterID { // a restored share must not wait for other groups
			err = s.fillShare(ctx, r, t.Route, t.Route.ShareOf(v.group.ClusterID))
		}
		v.offers[t.Route.ID] = offer{topic: name, epoch: t.Route.Epoch, refusal: err}
	}
	return nil
}

func (s *syncer) removeDeleted(ctx context.Context, r *Registry, v *view) error {
	for _, id := range sortedKeys(r.Tombstones) {
		t := r.Tombstones[id]
		held, ok := s.heldAs(t.Route)
		if ok && !t.covers(&held) {
			continue
		}
		if o := s.last.offers[t.Route.ID]; !ok && o.removal && o.refusal == nil {
			v.offers[t.Route.ID] = o
			continue
		}
		err := s.deleteShare(ctx, t.Route)
		if held, ok := s.heldAs(t.Route); ok && err == nil {
			held.State = protocol.RouteDeleted
			err = s.set(ctx, held, nil)
		}
		if err != nil && !Refused(err) {
			return err
		}
		v.offers[t.Route.ID] = offer{topic: t.Route.Topic, epoch: t.Route.Epoch, removal: true, refusal: err}
	}
	return nil
}

// deleteShare puts a route into the state deleting. It also tells a group that lacks the route, which will then refuse a delayed request
// to create it.
func (s *syncer) deleteShare(ctx context.Context, r *Route) error {
	held, ok := s.heldAs(r)
	switch {
	case ok && held.State == protocol.RouteDeleting:
		return nil
	case ok && held.Epoch >= r.Epoch: // the registry is from an older snapshot
		r = (&Route{held}).next(protocol.RouteDeleting)
	}
	err := s.set(ctx, r.TopicRoute, nil)
	if !ok && Refused(err) {
		return nil // the name belongs to another topic, or the group has deleted this one before
	}
	return err
}

// forgetAll takes the routes off a group that leaves, except those of which it holds a share.
func (s *syncer) forgetAll(ctx context.Context, v *view) error {
	for _, name := range sortedKeys(s.held) {
		r := s.held[name]
		if r.ShareOf(v.group.ClusterID) >= 0 && r.State != protocol.RouteDeleting {
			continue
		}
		r.State = protocol.RouteDeleted
		if err := s.set(ctx, r, nil); err != nil {
			return fmt.Errorf("removing the route of topic %q: %w", name, err)
		}
	}
	return nil
}

// heldAs returns the group's copy of a route, in whatever epoch.
func (s *syncer) heldAs(r *Route) (protocol.TopicRoute, bool) {
	held, ok := s.held[r.Topic]
	return held, ok && held.ID == r.ID
}

func (s *syncer) set(ctx context.Context, r protocol.TopicRoute, settings []byte) error {
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch err := s.broker.SetRoute(ctx, r, settings); {
	case err != nil:
		return err
	case r.State == protocol.RouteDeleted:
		delete(s.held, r.Topic)
	default:
		s.held[r.Topic], s.claimed = r, true
	}
	return nil
}
