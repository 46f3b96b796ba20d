package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/protocol"
)

// spreadTopicRules decides what clients may do with the local placement of a spread topic. One placement, the
// authority, owns the spread topic's definition: its settings and groups. The other placements have a copy, which
// clients may not change.
type spreadTopicRules struct {
	opts *Options
	meta *metadata.State
	// topicsBeingRedefined holds the topics with a definitionWrite in progress.
	topicsBeingRedefined map[uint16]bool
}

// GroupCreator is an optional interface of a Client whose creation of a group gives it rights over that group.
type GroupCreator interface {
	CreatedGroup(topic, group string)
}

// checkAccess returns an error if the named topic is a spread topic that the client may not use here; see
// port.CheckPlacementAccess.
func (s *spreadTopicRules) checkAccess(name string, client port.Client) error {
	return port.CheckPlacementAccess(s.meta.Routes().Find(name), client)
}

// checkDeclaration returns an error if a DECLARE would delete a spread topic. It also returns one if the DECLARE names
// a spread topic that its client may not use here.
func (s *spreadTopicRules) checkDeclaration(d *declareRequest) error {
	r := s.meta.Routes().Find(d.topicName)
	switch {
	case r == nil || d.routeChange != nil:
		return nil
	case d.groupSpec == nil && d.hasFlag(protocol.DeclareFlagDelete):
		return fmt.Errorf("topic %.64q is spread over replica groups: delete it with mortarctl: %w",
			d.topicName, protocol.CodeSpreadTopic)
	}
	return port.CheckPlacementAccess(r, d.client())
}

// RefuseShare responds with an error, and returns true, if t is a placement of a spread topic and the client may not
// use it for op. Any goroutine may call it.
func (c *Coordinator) RefuseShare(t *port.Topic, client port.Client, req uint64, op protocol.Op) bool {
	return c.topics.RefuseIfPlacementForbids(t, client, req, op)
}

func (s *spreadTopicRules) definitionRole(t *metadata.Topic) definition.Role {
	if t.Stamp.Version == 0 {
		return definition.Independent
	}
	return t.Stamp.Role(s.opts.ClusterID())
}

// copiesDefinition reports whether t is a spread topic whose settings and groups are copied from another replica group.
func (s *spreadTopicRules) copiesDefinition(t *metadata.Topic) bool {
	return s.definitionRole(t) == definition.Follower
}

// checkClientMayChange returns why a client may not change a topic's settings or groups here, or nil. The refusal is
// retriable. A client sends its request to every placement of a spread topic, and succeeds here once the change has
// been copied from the placement that owns the definition.
func (s *spreadTopicRules) checkClientMayChange(t *metadata.Topic) error {
	switch {
	case s.topicsBeingRedefined[t.ID]:
		return errDefinitionInProgress(t)
	case !s.copiesDefinition(t):
		return nil
	}
	return fmt.Errorf("this share of topic %.64q takes its settings and consumer groups from replica group %q, "+
		"and has not received this change; check \"mortarctl status\": %w",
		t.Name, s.meta.Routes().Find(t.Name).Shares[0].Group, protocol.CodeBackpressure)
}

// checkNewGroup returns why a client may not create a group here, or nil. A group that starts at the latest messages is
// allowed even if the topic's definition is only a copy. Such a group is reserved: it just holds its start position
// until the definition includes it.
func (s *spreadTopicRules) checkNewGroup(t *metadata.Topic, policy protocol.StartPolicy) error {
	if policy == protocol.StartLatest && !s.topicsBeingRedefined[t.ID] {
		return nil
	}
	return s.checkClientMayChange(t)
}

// checkGroupDeletion returns why a client may not delete a group here, or nil. A group that is not part of its spread
// topic's definition yet (a reserved group) may be deleted even if that definition is only a copy.
func (s *spreadTopicRules) checkGroupDeletion(t *metadata.Topic, g *metadata.Group) error {
	if t.Reserves(g) && !s.topicsBeingRedefined[t.ID] {
		return nil
	}
	return s.checkClientMayChange(t)
}

// grantCreatorRights treats a client as the creator of an existing group, because the controller may have copied the
// new group here before the client's own request to create it arrived. It does so only if the topic's definition is a
// copy and no member has ever joined the group.
func (s *spreadTopicRules) grantCreatorRights(client port.Client, t *metadata.Topic, group string) {
	creator, ok := client.(GroupCreator)
	if g := s.meta.GroupByName(group, t.ID); ok && g != nil && g.LastMember == 0 && s.copiesDefinition(t) {
		creator.CreatedGroup(t.Name, group)
	}
}

func errDefinitionInProgress(t *metadata.Topic) error {
	return fmt.Errorf("this share of topic %.64q is receiving its definition; try again: %w",
		t.Name, protocol.CodeBackpressure)
}
