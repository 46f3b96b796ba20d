package share

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
)

// assignedTopic is a topic of an assignment. A member always gets all of its partitions.
type assignedTopic struct {
	name           string
	id             [16]byte
	partitionCount uint16
}

func (a assignedTopic) partitionIndexes() []int32 {
	list := make([]int32, a.partitionCount)
	for i := range list {
		list[i] = int32(i)
	}
	return list
}

// member is a member as of its last heartbeat. Its slices are never modified.
type member struct {
	id, user, clientID, host string
	rack                     *string
	// previousEpoch is the epoch that the member last sent. It stays valid in case the response was lost.
	epoch, previousEpoch int32
	topics               []string
	assignment           []assignedTopic
	sessionDeadline      time.Time
}

// liveGroup is a share group that currently has members.
type liveGroup struct {
	epoch   int32
	members map[string]member
}

// memberTable has the members of all groups. The zero value is empty.
type memberTable struct {
	mu         sync.Mutex
	groups     map[string]*liveGroup // none is empty
	userQuotas connlimit.Shares
}

func (r *memberTable) find(group, id string) (m member, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := r.groups[group]; g != nil {
		m, ok = g.members[id]
	}
	return m, ok
}

// list returns a group's epoch, and its members sorted by id.
func (r *memberTable) list(group string) (int32, []member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.groups[group]
	if g == nil {
		return 0, nil
	}
	return g.epoch, slices.SortedFunc(maps.Values(g.members), func(a, b member) int {
		return strings.Compare(a.id, b.id)
	})
}

var errOtherUsersMember = refuse(errGroupDenied.code, "another user has this member id")

// put adds or replaces a member, and returns the member's epoch. The epoch rises if the member is new, or if its
// subscription or assignment has changed.
func (r *memberTable) put(group string, m member) (int32, refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.groups[group]
	if g == nil {
		g = &liveGroup{members: map[string]member{}}
	}
	was, known := g.members[m.id]
	if !known {
		if held, ok := r.userQuotas.Acquire(m.user, maxMembers); !ok {
			return 0, refuse(codeGroupMaxSizeReached, "user %q has %d members in share groups, which is its share "+
				"of the node's %d", m.user, held, maxMembers)
		}
	} else if was.user != m.user {
		return 0, errOtherUsersMember
	}
	m.epoch = was.epoch
	if !known || !slices.Equal(was.topics, m.topics) || !slices.Equal(was.assignment, m.assignment) {
		g.epoch = max(g.epoch+1, 1)
		m.epoch = g.epoch
	}
	if r.groups == nil {
		r.groups = map[string]*liveGroup{}
	}
	r.groups[group], g.members[m.id] = g, m
	return m.epoch, refusal{}
}

func (r *memberTable) remove(group, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removeLocked(group, id)
}

func (r *memberTable) removeLocked(group, id string) {
	g := r.groups[group]
	if g == nil {
		return
	}
	if m, ok := g.members[id]; ok {
		r.userQuotas.Release(m.user)
		delete(g.members, id)
		if len(g.members) == 0 {
			delete(r.groups, group)
		}
	}
}

// expire removes the members whose session timeout has passed. Their share sessions keep their records.
func (r *memberTable) expire(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, g := range r.groups {
		for id, m := range g.members {
			if now.After(m.sessionDeadline) {
				r.removeLocked(name, id)
			}
		}
	}
}

// topics returns the sorted topics to which a group's members subscribe.
func (r *memberTable) topics(group string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	names := map[string]bool{}
	if g := r.groups[group]; g != nil {
		for _, m := range g.members {
			for _, name := range m.topics {
				names[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}
