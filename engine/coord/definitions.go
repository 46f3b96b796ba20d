package coord

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxPartLen bounds the write of a part of a definition, which users without an admin grant can send.
const maxPartLen = 32 << 10

// shareDefinitions serves DEFINITION, and keeps followers from changing their copy by themselves. Package definition
// describes the protocol.
type shareDefinitions struct {
	c *Coordinator
	// writing has the topics with a definitionWrite in progress.
	writing map[uint16]bool
	trims   heldTrims
	// deliveries are held back after this node has begun to lead.
	deliveries heldDeliveries
}

func (d *shareDefinitions) init(c *Coordinator) {
	d.c, d.writing = c, map[uint16]bool{}
	d.trims.init(c)
	d.deliveries.init(c)
}

func (d *shareDefinitions) role(t *metadata.Topic) definition.Role {
	if t.Stamp.Version == 0 {
		return definition.Independent
	}
	return t.Stamp.Role(d.c.opts.ClusterID())
}

func (d *shareDefinitions) follows(t *metadata.Topic) bool { return d.role(t) == definition.Follower }

// handle serves a DEFINITION.
func (d *shareDefinitions) handle(r *Request, payload []byte) {
	var m protocol.Definition
	// A leader that is cut off may not have the newest definition, so reads need a writable log as well.
	err := cmp.Or(m.Decode(payload), d.c.writable())
	if err == nil {
		err = d.serve(pendingRequest{client: r.Client, req: r.Req, op: r.Op}, &m)
	}
	if err != nil {
		d.c.refuseErr(r.Client, r.Req, r.Op, err)
	}
}

func (d *shareDefinitions) serve(p pendingRequest, m *protocol.Definition) error {
	c := d.c
	if m.Scope == protocol.DefinitionList {
		list := []definition.Status{}
		for _, route := range c.meta.Routes() {
			if t := c.meta.TopicByName(route.Topic); t != nil {
				list = append(list, d.status(t, route))
			}
		}
		return d.respond(p, list)
	}
	route, t := c.meta.Routes().Find(m.Topic), c.meta.TopicByName(m.Topic)
	switch {
	case route == nil || t == nil || c.topics.deleting[t.ID]:
		return fmt.Errorf("this replica group holds no share of a spread topic %.64q: %w",
			m.Topic, protocol.CodeUnknownTopic)
	case len(m.Write) > 0:
		return d.write(p, m, t, route)
	case d.writing[t.ID] && m.Scope == protocol.DefinitionWhole:
		return errBeingDefined(t) // half of a write must not be merged into a definition
	}
	if m.Scope == protocol.DefinitionNewGroup {
		d.credit(p.client, t, m.Group)
	}
	return d.respond(p, definition.Copy{
		Status: d.status(t, route), Ticket: d.ticket(t), Definition: c.meta.Definition(t, m.Scope, m.Group),
	})
}

func (d *shareDefinitions) status(t *metadata.Topic, route *metadata.Route) definition.Status {
	return definition.Status{
		Topic: t.Name, Route: route.ID, Role: d.role(t), Version: t.Stamp.Version, Digest: d.c.meta.Digest(t),
		Storable: d.c.featureLevel() >= feature.SpreadDefinitions.Level,
		Waiting:  d.trims.waiting(t.ID) || d.deliveries.waiting(t),
	}
}

func (d *shareDefinitions) ticket(t *metadata.Topic) definition.Ticket {
	return definition.Ticket{Epoch: uint64(d.c.epoch), Change: t.LastRedefined(), Trim: d.trims.last}
}

func (d *shareDefinitions) respond(p pendingRequest, result any) error {
	text, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("encoding a definition: %w", err)
	}
	if len(text) > protocol.MaxDefinitionLen {
		return fmt.Errorf("the topic's definition has %d bytes, and the limit is %d: delete consumer groups: %w",
			len(text), protocol.MaxDefinitionLen, protocol.CodeQuotaExceeded)
	}
	p.client.Complete(p.req, protocol.AppendDefinitionOK(nil, text))
	d.c.flushLater(p.client)
	return nil
}

// write checks a request to store a definition, and starts carrying it out.
func (d *shareDefinitions) write(p pendingRequest, m *protocol.Definition, t *metadata.Topic, r *metadata.Route) error {
	c, whole := d.c, m.Scope == protocol.DefinitionWhole
	if err := c.require(feature.SpreadDefinitions); err != nil {
		return err
	}
	if !whole && len(m.Write) > maxPartLen {
		return fmt.Errorf("a part of a definition has at most %d bytes: %w", maxPartLen, protocol.CodeInvalidRoute)
	}
	var w definition.Write
	if err := json.Unmarshal(m.Write, &w); err != nil {
		return fmt.Errorf("the definition of topic %.64q is not valid: %w: %w", t.Name, err, protocol.CodeInvalidRoute)
	}
	var authority [16]byte
	switch cluster := c.opts.ClusterID(); {
	case w.Route != r.ID:
		return fmt.Errorf("the definition belongs to another topic named %.64q: %w", t.Name, protocol.CodeStaleRoute)
	case w.Appoint != (whole && r.Local == 0), !whole && (r.Local == 0 || !d.follows(t)):
		return fmt.Errorf("share %d of topic %.64q is %s and does not take this definition: %w",
			r.Local, t.Name, d.role(t), protocol.CodeRouteConflict)
	case w.Appoint && r.Shares[0].ClusterID != cluster:
		return fmt.Errorf("the route of topic %.64q does not name this cluster yet: %w",
			t.Name, protocol.CodeRouteConflict)
	case w.Appoint:
		authority = cluster
	}
	target, err := metadata.NewTarget(m, &w.Definition, authority)
	if err != nil {
		return err
	}
	if now := d.ticket(t); w.Ticket.Epoch != now.Epoch || w.Ticket.Change != now.Change || d.busy(t) {
		return d.respond(p, definition.Result{Stale: true})
	}
	if w.Definition.Version < t.Stamp.Version {
		return fmt.Errorf("topic %.64q has version %d of its definition, which is newer than %d: %w",
			t.Name, t.Stamp.Version, w.Definition.Version, protocol.CodeStaleRoute)
	}
	op := &definitionWrite{c: c, ref: c.reference(p), topic: t, target: target, whole: whole, trim: w.Ticket.Trim}
	if m.Scope == protocol.DefinitionNewGroup {
		op.newGroup = m.Group
	}
	op.start()
	return nil
}

// busy reports whether a change of the topic or of one of its groups is in flight.
func (d *shareDefinitions) busy(t *metadata.Topic) bool {
	for key := range d.c.groups.changes.waiting {
		if key.topic == t.ID {
			return true
		}
	}
	_, busy := d.c.topics.waiting[t.Name]
	return busy
}

// checkChange returns why a client may not change a topic's settings or groups here, or nil. The refusal is retriable:
// a client that sends its request to every share succeeds once the authority's change has arrived.
func (d *shareDefinitions) checkChange(t *metadata.Topic) error {
	switch {
	case d.writing[t.ID]:
		return errBeingDefined(t)
	case !d.follows(t):
		return nil
	}
	return fmt.Errorf("this share of topic %.64q takes its settings and consumer groups from replica group %q, "+
		"and has not received this change; check \"mortarctl status\": %w",
		t.Name, d.c.meta.Routes().Find(t.Name).Shares[0].Group, protocol.CodeBackpressure)
}

// checkNewGroup is checkChange for the creation of a group. A follower may reserve the position of a group that starts
// at the latest messages.
func (d *shareDefinitions) checkNewGroup(t *metadata.Topic, policy protocol.StartPolicy) error {
	if policy == protocol.StartLatest && !d.writing[t.ID] {
		return nil
	}
	return d.checkChange(t)
}

// checkDeletion is checkChange for the deletion of a group. A reservation belongs to this share alone.
func (d *shareDefinitions) checkDeletion(t *metadata.Topic, g *metadata.Group) error {
	if t.Reserves(g) && !d.writing[t.ID] {
		return nil
	}
	return d.checkChange(t)
}

// GroupCreator is an optional interface of a Client whose creation of a group gives it rights over that group.
type GroupCreator interface {
	CreatedGroup(topic, group string)
}

// credit counts a client that asks a follower for a new group as its creator, as long as nobody has joined the group.
// The controller may have been faster than the client.
func (d *shareDefinitions) credit(client Client, t *metadata.Topic, group string) {
	creator, ok := client.(GroupCreator)
	if g := d.c.meta.GroupByName(group, t.ID); ok && g != nil && g.LastMember == 0 && d.follows(t) {
		creator.CreatedGroup(t.Name, group)
	}
}

// forget drops what is known of a deleted topic.
func (d *shareDefinitions) forget(topic uint16) {
	d.trims.drop(topic)
	delete(d.deliveries.confirmed, topic)
}

func errBeingDefined(t *metadata.Topic) error {
	return fmt.Errorf("this share of topic %.64q is receiving its definition; try again: %w",
		t.Name, protocol.CodeBackpressure)
}
