package kafkaimport

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

const (
	onTopic       = kmsg.ACLResourceTypeTopic
	onGroup       = kmsg.ACLResourceTypeGroup
	onTransaction = kmsg.ACLResourceTypeTransactionalId
	onCluster     = kmsg.ACLResourceTypeCluster

	opRead  = kmsg.ACLOperationRead
	opWrite = kmsg.ACLOperationWrite
)

// adminOperations are all part of the admin grant, so it takes all of them to get it.
var adminOperations = []kmsg.ACLOperation{
	kmsg.ACLOperationCreate, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter, kmsg.ACLOperationAlterConfigs,
}

// authFile is an auth file whose users have no logins yet.
type authFile struct {
	Users []*authUser `json:"users"`
}

type authUser struct {
	Name         string   `json:"name"`
	Description  string   `json:"description"`
	TokenDigests []string `json:"token_digests"`
	Publish      []string `json:"publish,omitempty"`
	Consume      []string `json:"consume,omitempty"`
	// Groups is never left out, because that would allow groups that no ACL names.
	Groups []string `json:"groups"`
	Admin  []string `json:"admin,omitempty"`
}

// convertACLs returns the grants for ACLs, and a line for each rule that they do not express exactly.
func convertACLs(all []acl) (file authFile, notes []string) {
	file.Users = []*authUser{}
	var principals []string
	for _, a := range all {
		switch {
		case !strings.HasPrefix(a.principal, "User:"):
			notes = append(notes, fmt.Sprintf("not converted: %v: only users have grants; check its members", a))
		case a.deny:
			notes = append(notes, fmt.Sprintf("not converted: %v: grants cannot deny, so those that overlap it "+
				"are left out", a))
		case a.principal == everyPrincipal:
			notes = append(notes, fmt.Sprintf("narrower: %v: it applies only to the users in this file", a))
		default:
			principals = append(principals, a.principal)
		}
	}
	slices.Sort(principals)
	names := map[string]bool{}
	for _, principal := range slices.Compact(principals) {
		c := converter{user: &authUser{
			Name: userName(principal, names), Description: "Kafka's " + principal,
			TokenDigests: []string{}, Groups: []string{},
		}}
		for _, a := range all {
			if a.principal == principal || a.principal == everyPrincipal {
				c.rules = append(c.rules, a)
			}
		}
		c.convert()
		file.Users, notes = append(file.Users, c.user), append(notes, c.notes...)
	}
	return file, notes
}

// userName derives a valid name that is not taken yet. A principal can be any text, such as a certificate's subject.
func userName(principal string, taken map[string]bool) string {
	const maxLen = 56 // leaves space for a number
	base := regexp.MustCompile(`[^A-Za-z0-9._@-]+`).ReplaceAllString(strings.TrimPrefix(principal, "User:"), "-")
	base = strings.TrimLeft(base[:min(len(base), maxLen)], "._@-")
	if base == "" {
		base = "user"
	}
	name := base
	for n := 2; taken[name]; n++ {
		name = fmt.Sprintf("%s-%d", base, n)
	}
	taken[name] = true
	return name
}

// converter converts the rules that apply to one user.
type converter struct {
	rules []acl
	user  *authUser
	notes []string
	// granted has the rules that became a grant.
	granted []acl
}

func (c *converter) note(kind string, a acl, format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf("%s for %s: %v: %s", kind, c.user.Name, a, fmt.Sprintf(format, args...)))
}

func (c *converter) convert() {
	var rest []acl
	for _, a := range c.rules {
		switch {
		case a.deny || (a.resource == onCluster && a.operation == kmsg.ACLOperationIdempotentWrite): // needs no grant
		case a.host != everyHost:
			c.note("left out", a, "grants cannot depend on the client's address")
		case !validPattern(a):
			c.note("left out", a, "no pattern matches exactly this name")
		case !c.convertRule(a):
			rest = append(rest, a)
		}
	}
	for _, a := range rest {
		describes := a.operation == kmsg.ACLOperationDescribe || a.operation == kmsg.ACLOperationDescribeConfigs
		implied := slices.ContainsFunc(c.granted, func(g acl) bool { return g.resource == a.resource && g.covers(a) })
		if !describes || !implied {
			c.note("left out", a, "no grant allows only this")
		}
	}
	for _, a := range c.granted {
		c.noteWider(a)
	}
}

// convertRule reports whether the rule is of a kind that grants have.
func (c *converter) convertRule(a acl) (known bool) {
	if a.is(onTopic, opWrite) {
		known = true
		c.grant(a, "publish", &c.user.Publish, func(d acl) bool { return d.is(onTopic, opWrite) })
	}
	if a.is(onTopic, opRead) {
		known = true
		c.grant(a, "consume", &c.user.Consume, func(d acl) bool { return d.is(onTopic, opRead) })
	}
	if usesGroups(a) {
		known = true
		c.grant(a, "groups", &c.user.Groups, usesGroups)
		if a.resource == onGroup && a.operation == kmsg.ACLOperationAll {
			c.note("narrower", a, "deleting a group takes admin on its topics")
		}
	}
	if a.is(onTopic, adminOperations...) {
		known = true
		c.convertAdmin(a)
	}
	return known
}

func usesGroups(a acl) bool { return a.is(onGroup, opRead) || a.is(onTransaction, opWrite) }

func (c *converter) convertAdmin(a acl) {
	for _, operation := range adminOperations {
		if !c.allows(onTopic, operation, a) {
			c.note("left out", a, "admin would also allow %v", operation)
			return
		}
	}
	if a.pattern() == "*" && !c.allows(onCluster, kmsg.ACLOperationAlter, acl{name: "kafka-cluster"}) {
		c.note("admin left out", a, `admin on "*" would also allow managing and backing up the cluster`)
		return
	}
	c.grant(a, "admin", &c.user.Admin, func(d acl) bool {
		clusterWide := d.resource == onCluster || d.is(onTopic, opRead) // a backup reads every topic
		return d.is(onTopic, adminOperations...) || (a.pattern() == "*" && clusterWide)
	})
}

// allows reports whether one rule allows an operation from every host, on all the names of another.
func (c *converter) allows(resource kmsg.ACLResourceType, operation kmsg.ACLOperation, names acl) bool {
	return slices.ContainsFunc(c.rules, func(a acl) bool {
		return !a.deny && a.host == everyHost && a.is(resource, operation) && a.covers(names)
	})
}

// grant adds the rule's pattern to a list, unless a DENY that concerns the list overlaps it.
func (c *converter) grant(a acl, key string, list *[]string, concerns func(deny acl) bool) {
	for _, d := range c.rules {
		// Every grant allows describing its resource, and Kafka's clients cannot work without that.
		if d.deny && (concerns(d) || d.is(a.resource, kmsg.ACLOperationDescribe)) && d.overlaps(a) {
			c.note(key+" left out", a, "it overlaps %v", d)
			return
		}
	}
	if !slices.Contains(*list, a.pattern()) {
		*list = append(*list, a.pattern())
	}
	if !slices.Contains(c.granted, a) {
		c.granted = append(c.granted, a)
	}
}

// noteWider names what a grant allows beyond its rule.
func (c *converter) noteWider(a acl) {
	admin := a.is(onTopic, adminOperations...) && slices.Contains(c.user.Admin, a.pattern())
	switch {
	case admin && a.pattern() == "*":
		c.note("wider", a, "admin also allows managing every group, and backups, which read every topic")
	case admin:
		c.note("wider", a, "admin also allows resetting and deleting every group of these topics")
	case a.resource == onGroup && len(c.user.Publish) > 0 && !c.allows(onTransaction, opWrite, a):
		c.note("wider", a, "groups also allows transactional ids of this name")
	case a.resource == onTransaction && len(c.user.Consume) > 0 && !c.allows(onGroup, opRead, a):
		c.note("wider", a, "groups also allows consumer groups of this name")
	}
}

// validPattern reports whether an auth file can have the rule's pattern, and with the same meaning.
func validPattern(a acl) bool {
	if text, _ := a.prefix(); strings.Contains(text, "*") {
		return false
	}
	probe := &authUser{Name: "probe", TokenDigests: []string{}, Groups: []string{a.pattern()}}
	text, err := json.Marshal(authFile{[]*authUser{probe}})
	if err == nil {
		_, err = access.Parse(text)
	}
	return err == nil
}
