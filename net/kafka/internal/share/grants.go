package share

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
)

// Describing or deleting a group needs grants for all of its topics. If one user could add a topic to another user's
// group, the other user could no longer describe or delete it. The checks in this file prevent that. Their callers hold
// the group's lock.

var errOtherUsersGroup = refuse(errGroupDenied.code,
	"the share group has topics for which this user has no grant: use another group id")

// checkNewMember requires that the caller has a grant for the topics of all current members, as in the other types of
// group.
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

// checkNewTopics checks a request that may add the named topics to an existing group. If any of them is new to the
// group, the caller needs a grant for all topics that the group already has.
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
