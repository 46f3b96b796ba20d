package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/protocol"
)

// routeChange is the part of a declaration that is a SET_ROUTE. As a declaration, it waits its turn among the changes to that topic name.
type routeChange struct {
	wanted protocol.TopicRoute
	// planned is the route to store and added the room that it takes, once it is the request's turn.
	planned *metadata.Route
	added   metadata.RouteUsage
}

func (c *Coordinator) handleSetRoute(r *Request, payload []byte) {
	var m protocol.SetRoute
	err := m.Decode(payload)
	if err == nil {
		err = cmp.Or(m.Route.Validate(), c.servable(), c.require(feature.SpreadTopics))
	}
	var settings metadata.TopicSettings
	if err == nil && len(m.Settings) > 0 {
		settings, err = metadata.ParseTopicSettings(m.Settings)
	}
	if err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	ref := c.reference(pendingRequest{client: r.Client, req: r.Req, op: r.Op})
	c.declare(declaration{ref: ref, name: m.Route.Topic, settings: &settings, route: &routeChange{wanted: m.Route}})
}

// setRoute carries out a SET_ROUTE. t is the local topic of that name, or nil.
func (c *Coordinator) setRoute(d *declaration, t *metadata.Topic) {
	if err := c.planRoute(d.route); err != nil || d.route.planned == nil {
		c.declared(d, nil, false, err)
		return
	}
	switch next := d.route.planned; {
	case t == nil && next.Local != metadata.NoShare:
		d.partitions = next.Shares[next.Local].Partitions
		c.createTopic(d)
	case t != nil && next.Local == metadata.NoShare:
		c.deleteTopic(d, t)
	default:
		decl := *d
		done := func(err error) {
			c.declared(&decl, nil, false, err)
			c.resume(decl.name)
		}
		if err := c.proposeFor(d, nil, done); err != nil {
			c.declared(d, nil, false, err)
			return
		}
		c.topics.waiting[d.name] = nil
	}
}

func (c *Coordinator) planRoute(change *routeChange) error {
	err := c.writable() // also if nothing changes: a leader that is cut off may not have the newest route
	if err != nil {
		return err
	}
	cluster := c.opts.ClusterID()
	if cluster == [16]byte{} {
		return fmt.Errorf("the cluster id is not known yet; try again: %w", protocol.CodeBackpressure)
	}
	if change.planned, err = c.meta.PlanRoute(&change.wanted, cluster); change.planned != nil {
		change.added, err = c.meta.CheckRouteRoom(change.planned, c.topics.routes)
	}
	return err
}

// proposeFor proposes the creation or deletion of a topic. For a SET_ROUTE it proposes the route in the same mutation, and m may be nil.
// done is called with the outcome unless an error is returned.
func (c *Coordinator) proposeFor(d *declaration, m metadata.Mutation, done func(error)) error {
	var added metadata.RouteUsage
	if d.route != nil {
		m, added = &metadata.RouteChanged{Route: *d.route.planned, Owner: c.opts.ClusterID(), Share: m}, d.route.added
	}
	finish := func(err error) {
		c.topics.routes.Routes -= added.Routes
		c.topics.routes.Bytes -= added.Bytes
		done(err)
	}
	if err := c.propose(m, func() { finish(nil) }, finish); err != nil {
		return err
	}
	c.topics.routes.Routes += added.Routes
	c.topics.routes.Bytes += added.Bytes
	return nil
}

// publishRoute publishes a changed route together with its share.
func (c *Coordinator) publishRoute(m *metadata.RouteChanged) {
	var id uint16
	if deleted, ok := m.Share.(*metadata.TopicDeleted); ok {
		id = deleted.Topic
		c.ids.deletedAt[id] = serial.Next()
	} else if t := c.meta.TopicByName(m.Route.Topic); t != nil {
		id = t.ID
	}
	c.registry.UpdateRoute(c.meta, id)
}

// queryRoutes puts the response to a ROUTE into c.frame.
func (c *Coordinator) queryRoutes(payload []byte) error {
	var m protocol.RouteQuery
	if err := m.Decode(payload); err != nil {
		return err
	}
	role, err := c.readRole()
	if err != nil {
		return err
	}
	var result protocol.RouteResult
	switch route := c.meta.Routes().Find(m.Topic); {
	case m.List:
		result = routePage(c.meta.Routes().After(m.Topic))
	case isLetterTopic(m.Topic):
		result.Groups, err = port.ShareHolders(c.meta.Routes()), c.checkNotCopy(nil)
	case route != nil:
		result.Routes, err = []protocol.TopicRoute{route.TopicRoute}, c.checkNotCopy(route)
	case role != protocol.NodeLeading: // the client would take a route that has not arrived yet for a deleted one
		err = errUnknownHere
	}
	if err != nil {
		return err
	}
	c.frame = result.AppendOK(c.frame[:0])
	return nil
}

// checkNotCopy keeps a restored copy from sending its clients to the deployment that it was copied from. r is the route asked for, or nil.
func (c *Coordinator) checkNotCopy(r *metadata.Route) error {
	cluster := c.opts.ClusterID()
	switch {
	case !c.meta.RouteOwner().Copied(cluster) && (r == nil || r.Local == metadata.NoShare || r.Shares[r.Local].ClusterID == cluster):
		return nil
	case cluster == [16]byte{}:
		return errUnknownHere
	}
	return fmt.Errorf("this replica group was restored from a backup, and its routes lead to the original deployment: "+
		"if it replaces the original, run \"mortarctl groups update --restored\": %w", protocol.CodeRouteConflict)
}

func routePage(routes metadata.RouteTable) (page protocol.RouteResult) {
	size := 0
	for _, r := range routes {
		if size += r.EncodedLen(); size > protocol.MaxRoutePageLen {
			page.More = true
			break
		}
		page.Routes = append(page.Routes, r.TopicRoute)
	}
	return page
}
