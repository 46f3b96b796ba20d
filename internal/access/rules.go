// Package access decides what a client may do, and keeps the audit log. Every listener uses the same Controller: it turns a token into a
// Session, and asks the Session before each request.
//
// Rules are immutable. A reload swaps them as a whole, so checks take no lock.
package access

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

// Digest is the SHA-256 of a token.
type Digest = [sha256.Size]byte

// Rules is the content of an auth file. It must not be modified.
type Rules struct {
	Issuers []issuer.Config
	Users   []*User
}

// User is one entry of an auth file.
type User struct {
	Name string
	// Any one of these four logs a client in as the user. Certificates are subjects and URI names.
	TokenDigests []Digest
	OIDC         []ClaimRule
	Certificates []string
	SCRAM        []Verifier
	// Monitor opens the admin port's metrics and statistics, for all topics and groups.
	Monitor bool
	// Publish, Consume and Admin match topic names. None implies another.
	Publish, Consume, Admin Patterns
	// Groups matches the consumer and producer groups that the user may join. If the file leaves it out, it is
	// "*" for a user with Admin or Consume on "*". Any other user then gets its name and "*", and ownGroupsOnly.
	Groups        Patterns
	ownGroupsOnly bool
	// PublishRate and ConsumeRate are quotas in bytes per second; 0 means none.
	PublishRate, ConsumeRate int64
}

// Action is a class of requests that need the same grant.
type Action uint8

// The actions. The zero value is the strictest, so a request without a rule is refused.
const (
	Unrestricted  Action = iota // "*" in every list
	Describe                    // look a topic up: any grant on it
	Publish                     // publish
	Read                        // read without a group: consume
	Join                        // create a group or consume in it: consume and groups
	UseGroup                    // a group request that names no topic: groups and any consume pattern
	DescribeGroup               // read a group's settings or position: Join or admin
	CreateGroup                 // create a group without joining it: Join or admin
	ManageGroup                 // change, reset or delete a group: admin
	ManageTopic                 // create, change or delete a topic: admin
	ManageCluster               // admin on "*"
	Transact                    // publish as a member of a producer group: publish and groups

	UseTransactionalID // a request about the Kafka transactional id in Group: groups and any publish pattern
	ReadGroup          // read the messages that a group waits for: Read and DescribeGroup
)

// Need is what a request asks for. Names that the action does not use are ignored.
type Need struct {
	Action       Action
	Topic, Group string
}

// Allows reports whether the user's grants cover n. It takes a temporary group to be the user's own.
func (u *User) Allows(n Need) bool { return u.allows(n, temporary(n.Group)) }

// allows is Allows; own says that n's group is a temporary group of this user.
func (u *User) allows(n Need, own bool) bool {
	switch n.Action {
	case Unrestricted:
		return u.Publish.all() && u.Consume.all() && u.Admin.all() && u.Groups.all()
	case Describe:
		return u.Publish.Match(n.Topic) || u.Consume.Match(n.Topic) || u.Admin.Match(n.Topic)
	case Publish:
		return u.Publish.Match(n.Topic)
	case Read:
		return u.Consume.Match(n.Topic)
	case Join:
		return u.joins(n, own)
	case UseGroup:
		return len(u.Consume) > 0 && u.usesGroup(n)
	case DescribeGroup:
		return u.joins(n, own) || u.Admin.Match(n.Topic) || (tracksRedrive(n) && u.Consume.Match(n.Topic))
	case ReadGroup:
		return u.joins(n, own) || (u.Consume.Match(n.Topic) && u.Admin.Match(n.Topic))
	case CreateGroup:
		return u.joins(n, own) || u.Admin.Match(n.Topic)
	case ManageGroup:
		return u.Admin.Match(n.Topic) || (own && u.joins(n, own))
	case ManageTopic:
		return u.Admin.Match(n.Topic)
	case ManageCluster:
		return u.Admin.all()
	case Transact:
		return u.Publish.Match(n.Topic) && u.usesGroup(n)
	case UseTransactionalID:
		return len(u.Publish) > 0 && u.usesGroup(n)
	}
	return false
}

func (u *User) joins(n Need, own bool) bool {
	return u.Consume.Match(n.Topic) && (u.usesGroup(n) || own)
}

// groupsGrant begins the text of lacks if a pattern in Groups is missing.
const groupsGrant = `a "groups" pattern for `

// lacks names the grant that the user would need for n, which it does not allow. topic is how to refer to n.Topic.
func (u *User) lacks(n Need, topic string) string {
	group := groupsGrant + fmt.Sprintf("group %.64q", n.Group)
	if n.Group == "" { // the request covers every group
		group = groupsGrant + `all groups ("*")`
	}
	switch n.Action {
	case Describe:
		return `a "publish", "consume" or "admin" grant for ` + topic
	case Publish, Transact:
		if u.Publish.Match(n.Topic) {
			return group
		}
		return `a "publish" grant for ` + topic
	case Read, Join, DescribeGroup, CreateGroup, ReadGroup:
		if u.Consume.Match(n.Topic) {
			return group
		}
		return `a "consume" grant for ` + topic
	case UseGroup:
		if len(u.Consume) > 0 {
			return group
		}
		return `a "consume" grant`
	case UseTransactionalID:
		if len(u.Publish) > 0 {
			return groupsGrant + fmt.Sprintf("transactional id %.64q", n.Group)
		}
		return `a "publish" grant`
	case ManageGroup, ManageTopic:
		return `an "admin" grant for ` + topic
	case ManageCluster:
		return `an "admin" grant for "*"`
	case Unrestricted:
	}
	return `"*" in "publish", "consume", "admin" and "groups"`
}

// Patterns is a list of names in which '*' stands for any text, dots included.
type Patterns []string

var everything = Patterns{"*"}

func (p Patterns) all() bool { return slices.Contains(p, "*") }

// Match reports whether any pattern matches the whole name. The broker's own topics, which start with '$', match only "*" and patterns
// that start with '$': a dead-letter topic can hold messages of any topic, so "*.billing" must not grant "$dlq.billing".
func (p Patterns) Match(name string) bool {
	system := strings.HasPrefix(name, "$")
	for _, pattern := range p {
		if pattern == "*" || (system == strings.HasPrefix(pattern, "$") && match(pattern, name)) {
			return true
		}
	}
	return false
}

// match never backtracks: between two wildcards the leftmost occurrence is always the best choice.
func match(pattern, name string) bool {
	literal, pattern, wild := strings.Cut(pattern, "*")
	name, ok := strings.CutPrefix(name, literal)
	if !wild {
		return ok && name == ""
	}
	for ok {
		if literal, pattern, wild = strings.Cut(pattern, "*"); !wild {
			return strings.HasSuffix(name, literal)
		}
		_, name, ok = strings.Cut(name, literal)
	}
	return false
}
