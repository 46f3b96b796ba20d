package coord

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxPartialDefinitionLen is the size limit, in bytes, of a write that has only a part of a definition. Users without
// an admin grant can send such writes.
const maxPartialDefinitionLen = 32 << 10

// definitionHandler serves DEFINITION requests, which read and write this replica group's copy of a spread topic's
// settings and groups. Package definition describes the protocol.
type definitionHandler struct {
	opts           *Options
	nodeStatus     *nodeStatus
	meta           *metadata.State
	metaLog        *metaLog
	sessions       *sessions
	changes        *topicChanges
	spreadRules    *spreadTopicRules
	retention      *retention
	membership     *membership
	heldDeliveries *heldDeliveries
	groupCatalog   *groupCatalog
}

func (d *definitionHandler) handle(from pendingRequest, payload []byte) error {
	var m protocol.Definition
	// Even a read requires a writable log, because a leader that cannot commit may be cut off from a newer leader and
	// lack the newest definition.
	if err := cmp.Or(m.Decode(payload), d.nodeStatus.checkWritable()); err != nil {
		return err
	}
	if m.Scope == protocol.DefinitionList {
		list := []definition.Status{}
		for _, route := range d.meta.Routes() {
			if t := d.meta.TopicByName(route.Topic); t != nil {
				list = append(list, d.statusOf(t, route))
			}
		}
		return d.respond(from, list)
	}
	route, t := d.meta.Routes().Find(m.Topic), d.meta.TopicByName(m.Topic)
	switch {
	case route == nil || t == nil || d.changes.deletingTopicIDs[t.ID]:
		return fmt.Errorf("this replica group holds no share of a spread topic %.64q: %w",
			m.Topic, protocol.CodeUnknownTopic)
	case len(m.Write) > 0:
		return d.startWrite(from, &m, t, route)
	case d.spreadRules.topicsBeingRedefined[t.ID] && m.Scope == protocol.DefinitionWhole:
		return errDefinitionInProgress(t) // the reader must not see a partly applied write
	}
	if m.Scope == protocol.DefinitionNewGroup {
		d.spreadRules.grantCreatorRights(from.client, t, m.Group)
	}
	return d.respond(from, definition.Copy{
		Status: d.statusOf(t, route), Ticket: d.currentTicket(t), Definition: d.meta.Definition(t, m.Scope, m.Group),
	})
}

func (d *definitionHandler) statusOf(t *metadata.Topic, route *metadata.Route) definition.Status {
	return definition.Status{
		Topic: t.Name, Route: route.ID, Role: d.spreadRules.definitionRole(t),
		Version: t.Stamp.Version, Digest: d.meta.Digest(t),
		Storable: true,
		Waiting:  d.retention.unconfirmedTrims.hasWaitingTrims(t.ID) || d.heldDeliveries.awaitsConfirmation(t),
	}
}

// currentTicket returns a token for the current state of a topic's definition. A read returns the token and the
// following write passes it back. That write is refused as stale if the definition or the leader has changed.
func (d *definitionHandler) currentTicket(t *metadata.Topic) definition.Ticket {
	return definition.Ticket{
		Epoch: uint64(d.nodeStatus.epoch), Change: t.LastRedefined(), Trim: d.retention.unconfirmedTrims.lastTrimNumber,
	}
}

func (d *definitionHandler) respond(to pendingRequest, result any) error {
	text, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("encoding a definition: %w", err)
	}
	if len(text) > protocol.MaxDefinitionLen {
		return fmt.Errorf("the topic's definition has %d bytes, and the limit is %d: delete consumer groups: %w",
			len(text), protocol.MaxDefinitionLen, protocol.CodeQuotaExceeded)
	}
	// The frame gets its own memory, because it can be too large to stay allocated as the sessions' shared buffer.
	to.client.Complete(to.requestID, protocol.AppendDefinitionOK(nil, text))
	d.sessions.flushLater(to.client)
	return nil
}

// startWrite checks a request to store a definition, and starts carrying it out.
func (d *definitionHandler) startWrite(
	from pendingRequest, m *protocol.Definition, t *metadata.Topic, r *metadata.Route,
) error {
	whole := m.Scope == protocol.DefinitionWhole
	if !whole && len(m.Write) > maxPartialDefinitionLen {
		return fmt.Errorf("a part of a definition has at most %d bytes: %w",
			maxPartialDefinitionLen, protocol.CodeInvalidRoute)
	}
	var w definition.Write
	if err := json.Unmarshal(m.Write, &w); err != nil {
		return fmt.Errorf("the definition of topic %.64q is not valid: %w: %w", t.Name, err, protocol.CodeInvalidRoute)
	}
	var authority [16]byte
	switch cluster := d.opts.ClusterID(); {
	case w.Route != r.ID:
		return fmt.Errorf("the definition belongs to another topic named %.64q: %w", t.Name, protocol.CodeStaleRoute)
	case w.Appoint != (whole && r.Local == 0), !whole && (r.Local == 0 || !d.spreadRules.copiesDefinition(t)):
		return fmt.Errorf("share %d of topic %.64q is %s and does not take this definition: %w",
			r.Local, t.Name, d.spreadRules.definitionRole(t), protocol.CodeRouteConflict)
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
	busy := d.groupCatalog.hasChangeInTopic(t.ID) || d.changes.byName.inFlight(t.Name)
	if now := d.currentTicket(t); w.Ticket.Epoch != now.Epoch || w.Ticket.Change != now.Change || busy {
		return d.respond(from, definition.Result{Stale: true})
	}
	if w.Definition.Version < t.Stamp.Version {
		return fmt.Errorf("topic %.64q has version %d of its definition, which is newer than %d: %w",
			t.Name, t.Stamp.Version, w.Definition.Version, protocol.CodeStaleRoute)
	}
	op := &definitionWrite{parkedRequestKey: d.sessions.park(from), topic: t, target: target, isWholeDefinition: whole,
		confirmedTrimNumber: w.Ticket.Trim}
	if m.Scope == protocol.DefinitionNewGroup {
		op.newGroupName = m.Group
	}
	d.changes.byName.begin(t.Name)
	d.spreadRules.topicsBeingRedefined[t.ID] = true
	d.proposeNextStep(op)
	return nil
}
