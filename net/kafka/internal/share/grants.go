package share

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// Describing or deleting a group needs grants for all of its topics. A user who could bring another topic into a group
// would therefore lock its owner out. The callers of these checks hold the group's lock.

var errOtherUsersGroup = refuse(errGroupDenied.code,
	"the share group has topics for which this user has no grant: use another group id")

// checkNewMember requires a grant for the topics of all present members, as the other types of group do.
func checkNewMember(q queueAdmin) refusal {
	if q.call.Session.Fixed() {
		return refusal{}
	}
	topics := q.term.members.topics(q.group)
	if len(topics) > 0 && !groups.MayAccess(q.call, access.Join, q.group, topics) {
		return errOtherUsersGroup
	}
	return refusal{}
}

// checkNewTopics requires a grant for all topics of an existing group, unless it already has the named ones.
func (co *Coordinator) checkNewTopics(q queueAdmin, action access.Action, names ...string) refusal {
	if q.call.Session.Fixed() {
		return refusal{}
	}
	s, r := co.snapshotGroup(q.term, q)
	if r.code != 0 || !s.exists || len(s.topics) == 0 {
		return r
	}
	isNew := func(name string) bool { return !slices.Contains(s.topics, name) }
	if slices.ContainsFunc(names, isNew) && !groups.MayAccess(q.call, action, q.group, s.topics) {
		return errOtherUsersGroup
	}
	return refusal{}
}
