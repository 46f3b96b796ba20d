package access

import (
	"regexp"
	"strings"
	"testing"
)

func TestPatterns_Match(t *testing.T) {
	for _, c := range []struct{ pattern, matches, misses string }{
		{"orders", "orders", "order orders.eu Orders xorders"},
		{"orders.*", "orders.eu orders.eu.paid", "orders orders2.eu x.orders.eu"},
		{"orders*", "orders orders2 orders.eu", "order"},
		{"*.billing", "a.billing a.b.billing", "billing $dlq.billing"},
		{"a*a", "aa aba", "a ab"},
		{"a.*.c*", "a.b.c a.b.b.cd", "a.c a.b.d"},
		{"**", "a", "$dlq.a"},
		{"$dlq.bill*", "$dlq.billing", "billing $dlq.other"},
		{"*", "a $dlq.a", ""},
	} {
		for want, names := range map[bool]string{true: c.matches, false: c.misses} {
			for name := range strings.FieldsSeq(names) {
				if got := (Patterns{c.pattern}).Match(name); got != want {
					t.Errorf("%q matches %q: %v, want %v", c.pattern, name, got, want)
				}
			}
		}
	}
}

func FuzzMatch_AgreesWithRegexp(f *testing.F) {
	f.Add("a*b*a", "ababa")
	f.Add("*aa*aa", "aaa")
	f.Fuzz(func(t *testing.T, pattern, name string) {
		oracle, err := regexp.Compile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + `$`)
		if err != nil || strings.ContainsRune(pattern, '\uFFFD') {
			t.Skip() // regexp has its own idea of invalid UTF-8
		}
		if got := match(pattern, name); got != oracle.MatchString(name) {
			t.Errorf("match(%q, %q) = %v", pattern, name, got)
		}
	})
}

func TestUser_AllowsEachActionOnlyWithItsGrant(t *testing.T) {
	topic, other := Patterns{"t"}, Patterns{"other"}
	users := map[string]*User{
		"none":       {Groups: everything},
		"elsewhere":  {Publish: other, Admin: other, Groups: everything},
		"publisher":  {Publish: topic, Groups: everything},
		"consumer":   {Consume: topic, Groups: everything},
		"otherGroup": {Publish: topic, Consume: topic, Groups: other},
		"admin":      {Admin: topic},
		"operator":   {Admin: everything},
		"root":       {Publish: everything, Consume: everything, Admin: everything, Groups: everything},
	}
	table := map[Action]string{
		Unrestricted:  "root",
		Describe:      "publisher consumer otherGroup admin operator root",
		Publish:       "publisher otherGroup root",
		Read:          "consumer otherGroup root",
		Join:          "consumer root",
		UseGroup:      "consumer root",
		DescribeGroup: "consumer admin operator root",
		CreateGroup:   "consumer admin operator root",
		ManageGroup:   "admin operator root",
		ManageTopic:   "admin operator root",
		ManageCluster: "operator root",
		Transact:      "publisher root",

		UseTransactionalID: "elsewhere publisher root",
		ReadGroup:          "consumer root",
	}
	for action := range Action(32) {
		for name, u := range users {
			want := strings.Contains(" "+table[action]+" ", " "+name+" ")
			if got := u.Allows(Need{action, "t", "g"}); got != want {
				t.Errorf("action %d for %s: %v, want %v", action, name, got, want)
			}
		}
	}
}
