package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// routeChange is the part of a declareRequest that is specific to SET_ROUTE.
type routeChange struct {
	requestedRoute protocol.TopicRoute
	// convertsPlainTopic allows an existing plain topic to become the local placement of the route's spread topic.
	convertsPlainTopic bool
	// dryRun runs only the checks of such a conversion, and changes nothing.
	dryRun bool
	// plannedRoute is the route to store, or nil if nothing changes. addedUsage is what it adds to the metadata.
	// planRoute sets both once the topic's earlier changes have ended.
	plannedRoute *metadata.Route
	addedUsage   metadata.RouteUsage
}

func (c *catalog) handleSetRoute(from pendingRequest, payload []byte) error {
	var m protocol.SetRoute
	err := m.Decode(payload)
	if err == nil {
		err = cmp.Or(m.Route.Validate(), c.nodeStatus.checkReadable())
	}
	var settings metadata.TopicSettings
	if err == nil && len(m.Settings) > 0 {
		settings, err = metadata.ParseTopicSettings(m.Settings)
	}
	if err != nil {
		return err
	}
	d := &declareRequest{
		sessions: c.sessions, parkedRequestKey: c.sessions.park(from), topicName: m.Route.Topic, settings: &settings,
	}
	d.routeChange = &routeChange{requestedRoute: m.Route}
	d.respondIfError(c.declare(d))
	return nil
}

// setRoute carries out a SET_ROUTE. t is the local topic of that name, or nil.
func (c *catalog) setRoute(d *declareRequest, t *metadata.Topic) error {
	if err := c.planRoute(d.routeChange); err != nil {
		return err
	}
	switch next := d.routeChange.plannedRoute; {
	case next == nil:
		d.respond(nil, false, nil)
		return nil
	case d.settings.Import.Imported(), t != nil && t.Settings.Import.Imported():
		return metadata.ErrImportedShare
	case t != nil && t.Settings.Compacted():
		return metadata.ErrCompactedShare
	case d.routeChange.dryRun:
		d.respond(nil, false, nil)
		return nil
	case t == nil && next.Local != metadata.NoShare:
		d.partitionCount = next.Shares[next.Local].Partitions
		return c.createTopic(d)
	case t != nil && next.Local == metadata.NoShare:
		return c.deleteTopic(d, t)
	}
	return c.proposeChange(d, nil, func(err error) { d.respond(nil, false, err) })
}

func (c *catalog) planRoute(change *routeChange) error {
	// Require a writable log even if the route does not change. A leader that cannot commit may be cut off from a newer
	// leader, and lack the newest route.
	err := c.nodeStatus.checkWritable()
	if err != nil {
		return err
	}
	cluster := c.opts.ClusterID()
	if cluster == [16]byte{} {
		return fmt.Errorf("the cluster id is not known yet; try again: %w", protocol.CodeBackpressure)
	}
	plan := c.meta.PlanRoute
	if change.convertsPlainTopic {
		plan = c.meta.PlanAdoption
	}
	change.plannedRoute, err = plan(&change.requestedRoute, cluster)
	if change.plannedRoute != nil {
		change.addedUsage, err = c.meta.CheckRouteRoom(change.plannedRoute, c.pendingRouteUsage)
	}
	return err
}
