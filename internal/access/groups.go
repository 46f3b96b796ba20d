package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// RocketMQProducerPrefix and a topic's name form the producer group of the topic's transactions on the RocketMQ port,
// whose protocol names none.
const RocketMQProducerPrefix = "rocketmq."

// allGroupsLine is the line of an auth file that lets a user use every group.
const allGroupsLine = `"groups": ["*"]`

// setDefaultGroups completes a user whose entry has no "groups".
func (u *User) setDefaultGroups() {
	if u.Admin.all() || u.Consume.all() {
		u.Groups = everything
		return
	}
	u.Groups, u.ownGroupsOnly = Patterns{u.Name + "*"}, true
}

// usesGroup reports whether the user may use the name in n.Group.
func (u *User) usesGroup(n Need) bool {
	return u.Groups.Match(n.Group) || (u.ownGroupsOnly && u.allowedByDefault(n))
}

// allowedByDefault reports whether a user without "groups" may use a name that is not its own. None of these cases
// leads to another team's messages.
func (u *User) allowedByDefault(n Need) bool {
	if n.Action == Transact {
		topic, ok := strings.CutPrefix(n.Group, RocketMQProducerPrefix)
		return ok && topic == n.Topic
	}
	if n.Action == DescribeGroup { // a redrive checks that its group still exists
		return u.Consume.Match(protocol.DLQPrefix + n.Group)
	}
	return tracksRedrive(n)
}

// groupsAdvice returns the end of the refusal of a user who lacks a pattern for a group.
func (u *User) groupsAdvice(group string) string {
	switch {
	case group == "":
		return ": name one of its groups instead"
	case u.ownGroupsOnly:
		return fmt.Sprintf(`: without "groups" it may use only those that match %q, so add "groups": [%[1]q, %.64q]`,
			u.Groups[0], group)
	}
	return ""
}

// NarrowedUsers returns a line for each limit that a user's entry does not show. The line says how to lift the limit.
func (r *Rules) NarrowedUsers() (lines []string) {
	for _, u := range r.Users {
		var kinds []string
		if len(u.Consume) > 0 {
			kinds = append(kinds, "consumer groups")
		}
		if len(u.Publish) > 0 {
			kinds = append(kinds, "producer groups and transactional ids")
		}
		if u.ownGroupsOnly && len(kinds) > 0 {
			lines = append(lines, fmt.Sprintf(`user %q has no "groups", so its %s must match %q: `+
				`list those that it uses, or allow all with %s`,
				u.Name, strings.Join(kinds, ", "), u.Groups[0], allGroupsLine))
		}
		if u.consumesOnlyDeadLetters() {
			lines = append(lines, fmt.Sprintf(`user %q may consume no source topic, so it sees no dead letters: `+
				`add the topics that they come from to its "consume"`, u.Name))
		}
	}
	return lines
}

func (u *User) consumesOnlyDeadLetters() bool {
	isOther := func(pattern string) bool { return !strings.HasPrefix(pattern, protocol.DLQPrefix) }
	return len(u.Consume) > 0 && !slices.ContainsFunc(u.Consume, isOther)
}

// DefaultGroupsDigest is equal on nodes that limit the same users to their own groups. It completes RulesDigest.
func (c *Controller) DefaultGroupsDigest() Digest {
	users := c.current.Load().byName
	return digestOfJSON(slices.DeleteFunc(slices.Sorted(maps.Keys(users)), func(name string) bool {
		return !users[name].ownGroupsOnly
	}))
}
