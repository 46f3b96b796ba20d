package kafkaimport

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
)

// parseRule reads "allow|deny USER OPERATION RESOURCE NAME [HOST]". A name that ends in + is a prefix.
func parseRule(line string) acl {
	f := append(strings.Fields(line), everyHost)
	a := acl{deny: f[0] == "deny", principal: "User:" + f[1], host: f[5]}
	a.operation, _ = kmsg.ParseACLOperation(f[2])
	a.resource, _ = kmsg.ParseACLResourceType(f[3])
	a.name, a.prefixed = strings.CutSuffix(f[4], "+")
	return a
}

func TestGrants_NeverWidenSilently(t *testing.T) {
	// The grants are publish, consume, groups and admin.
	for _, c := range []struct{ rules, grants, note string }{
		{"allow a write topic x+; allow a describe topic x1", "a [x*] [] [] []", ""},
		{"allow a read topic x; allow a read group g", "a [] [x] [g] []", ""},
		{"allow a read topic *; deny a read topic secret", "a [] [] [] []", "consume left out for a"},
		{"allow a read topic x1; deny * all topic x+ 10.0.0.1", "a [] [] [] []", "it overlaps DENY User:*"},
		{"allow a read topic x; deny a write topic x", "a [] [x] [] []", "not converted: DENY"},
		{"allow a write transactionalid g; deny a read group g", "a [] [] [] []", "groups left out"},
		{"allow a read topic *; deny a describe topic secret", "a [] [] [] []", "consume left out for a"},
		{"allow a read topic x 10.0.0.1", "a [] [] [] []", "client's address"},
		{"allow a read group g*h", "a [] [] [] []", "no pattern"},
		{"allow a create topic x", "a [] [] [] []", "admin would also allow DELETE"},
		{"allow a describe topic x", "a [] [] [] []", "no grant allows only this"},
		{"allow a all topic x", "a [x] [x] [] [x]", "wider for a"},
		{"allow a all topic *", "a [*] [*] [] []", "admin left out"},
		{"allow a write topic x; allow a read group g", "a [x] [] [g] []", "transactional ids"},
		{"allow a write topic x; allow * read topic y", "a [x] [y] [] []", "narrower: ALLOW User:*"},
		{"allow CN=a write topic x; allow CN-a read topic y", "CN-a [] [y] [] [];CN-a-2 [x] [] [] []", ""},
	} {
		var rules []acl
		for line := range strings.SplitSeq(c.rules, ";") {
			rules = append(rules, parseRule(line))
		}
		file, notes := convertACLs(rules)
		var users []string
		for _, u := range file.Users {
			users = append(users, fmt.Sprint(u.Name, " ", u.Publish, u.Consume, u.Groups, u.Admin))
		}
		noted := slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, c.note) })
		if got := strings.Join(users, ";"); got != c.grants || noted != (c.note != "") {
			t.Errorf("%s: got %s and %q, want %s and %q", c.rules, got, notes, c.grants, c.note)
		}
		text, _ := json.Marshal(file)
		parsed, err := access.Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", c.rules, err)
		}
		if parsed.Users[0].Groups.Match("other") {
			t.Errorf("%s: every group is allowed", c.rules)
		}
	}
}
