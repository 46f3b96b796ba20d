package access

import (
	"fmt"
	"math"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// MaxTemporaryGroups is how many temporary groups a user may have that none of its "groups" patterns cover.
	MaxTemporaryGroups = 64
	// maxTrackedGroups bounds the memory for temporary groups that are covered. A broker has no more groups than that.
	maxTrackedGroups = 65535
)

// temporary reports whether a group is one that the command line creates and deletes to read a topic once.
func temporary(group string) bool { return strings.HasPrefix(group, protocol.LookPrefix) }

type groupName struct{ topic, group string }

type claim struct {
	user    string
	counted bool // against MaxTemporaryGroups
}

// temporaryGroups remembers who uses each temporary group. It is not stored: after a restart, or on another node, a
// group belongs to the first user who creates or joins it, which lets its consumer resume.
type temporaryGroups struct {
	mu      sync.Mutex
	claims  map[groupName]claim
	counted map[string]map[groupName]bool // by user
}

func (t *temporaryGroups) belongsToAnother(name groupName, user string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, claimed := t.claims[name]
	return claimed && c.user != user
}

// add gives an unclaimed group to a user, and reports whether it did.
func (t *temporaryGroups) add(name groupName, c claim, limit int) (added bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, claimed := t.claims[name]; claimed || (!c.counted && len(t.claims) >= maxTrackedGroups) {
		return false, nil
	}
	if t.claims == nil {
		t.claims, t.counted = map[groupName]claim{}, map[string]map[groupName]bool{}
	}
	if c.counted {
		own := t.counted[c.user]
		if len(own) >= limit {
			return false, tooManyGroups(c.user, own)
		}
		if own == nil {
			own = map[groupName]bool{}
			t.counted[c.user] = own
		}
		own[name] = true
	}
	t.claims[name] = c
	return true, nil
}

func tooManyGroups(user string, own map[groupName]bool) error {
	var example groupName
	for example = range own {
		break
	}
	return denial(fmt.Sprintf("user %q has %d temporary groups, which is the limit: delete those of killed commands "+
		"(one is %.64q on topic %.64q)", user, len(own), example.group, example.topic))
}

// remove requires mu.
func (t *temporaryGroups) remove(name groupName) {
	user := t.claims[name].user
	delete(t.claims, name)
	delete(t.counted[user], name)
	if len(t.counted[user]) == 0 {
		delete(t.counted, user)
	}
}

// ClaimGroup must precede an allowed request that can create n's group. A temporary group without an owner becomes the
// user's. Unless settle is nil, call it with whether the request may have succeeded. The error, for a user who has too
// many, wraps protocol.CodeAccessDenied.
func (s *Session) ClaimGroup(n Need) (settle func(succeeded bool), err error) {
	if !temporary(n.Group) || !s.c.required {
		return nil, nil
	}
	name, c := groupName{n.Topic, n.Group}, claim{user: s.name, counted: !s.principal().allows(n, false)}
	added, err := s.c.temporary.add(name, c, MaxTemporaryGroups)
	if err != nil {
		s.c.denied.Add(1)
		s.logDenied(s.principal(), "group.create", n)
		return nil, err
	}
	return func(succeeded bool) {
		if succeeded { // an earlier request that failed, or deleted the group, may have dropped the claim meanwhile
			_, _ = s.c.temporary.add(name, c, math.MaxInt)
		} else if added {
			s.c.ForgetGroup(n.Topic, n.Group)
		}
	}, nil
}

// ForgetGroup is told that a group does not exist.
func (c *Controller) ForgetGroup(topic, group string) {
	c.temporary.mu.Lock()
	defer c.temporary.mu.Unlock()
	c.temporary.remove(groupName{topic, group})
}

// ForgetTopic is told that a topic was deleted, with its groups.
func (c *Controller) ForgetTopic(topic string) {
	c.temporary.mu.Lock()
	defer c.temporary.mu.Unlock()
	for name := range c.temporary.claims {
		if name.topic == topic {
			c.temporary.remove(name)
		}
	}
}

// ownsTemporary reports whether n's group is a temporary one that the user may treat as its own. Kafka clients have
// none: their groups are stored apart, and nothing would count them.
func (s *Session) ownsTemporary(n Need) bool {
	return temporary(n.Group) && s.from.Transport != "kafka" &&
		!s.c.temporary.belongsToAnother(groupName{n.Topic, n.Group}, s.name)
}
