package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

const ordersGrants = `"publish": ["orders"], "consume": ["orders", "$dlq.shop", "$dlq.mail"]`

func TestGroups_DefaultToTheUsersOwn(t *testing.T) {
	users := map[string]string{
		"shop":     ordersGrants,
		"listed":   ordersGrants + `, "groups": ["billing"]`,
		"reader":   `"consume": ["*"]`,
		"operator": `"admin": ["*"], "publish": ["orders"], "consume": ["orders"]`,
	}
	for _, c := range []struct {
		need    Need
		allowed string
	}{
		{Need{Join, "orders", "shop"}, "shop reader operator"},
		{Need{Join, "orders", "shop-eu"}, "shop reader operator"},
		{Need{Join, "orders", "billing"}, "listed reader operator"},
		{Need{UseGroup, "", "billing"}, "listed reader operator"},
		{Need{DescribeGroup, "orders", "billing"}, "listed reader operator"},
		{Need{DescribeGroup, "orders", "mail"}, "shop reader operator"},
		{Need{Join, "orders", "mail"}, "reader operator"},
		{Need{Join, "orders", protocol.LookPrefix + "1"}, "shop listed reader operator"},
		{Need{Join, "$dlq.shop", protocol.RedriveGroup}, "shop reader"},
		{Need{Join, "orders", protocol.RedriveGroup}, "reader operator"},
		{Need{Transact, "orders", "shop-checkout"}, "shop operator"},
		{Need{Transact, "orders", "billing"}, "listed operator"},
		{Need{Transact, "orders", "rocketmq.orders"}, "shop operator"},
		{Need{Transact, "orders", "rocketmq.payroll"}, "operator"},
		{Need{Join, "orders", "rocketmq.orders"}, "reader operator"},
		{Need{UseTransactionalID, "", "shop-1"}, "shop operator"},
		{Need{UseTransactionalID, "", "billing"}, "listed operator"},
	} {
		for name, grants := range users {
			got := newRig(t, entry(name, grants)).Users()[0].Allows(c.need)
			if want := slices.Contains(strings.Fields(c.allowed), name); got != want {
				t.Errorf("%+v for %s: %v, want %v", c.need, name, got, want)
			}
		}
	}
}

func TestGroups_TheRefusalHasTheLineToAdd(t *testing.T) {
	const line = `"groups": ["shop*", "billing"]`
	need := Need{Join, "orders", "billing"}
	s, _ := newRig(t, entry("shop", ordersGrants)).Authenticate([]byte("shop"), Origin{})
	if err := s.Check("SUB", need); err == nil || !strings.HasSuffix(err.Error(), line) {
		t.Errorf("got %v, want the advice %s", err, line)
	}
	if !newRig(t, entry("shop", ordersGrants+", "+line)).Users()[0].Allows(need) {
		t.Error("the advice does not help")
	}
}

func TestNarrowedUsers_NamesThoseWhoLoseGroupsOrDeadLetters(t *testing.T) {
	rules, err := Parse([]byte(file(
		entry("worker", `"consume": ["orders"]`), entry("shop", `"publish": ["*"]`), entry("root", `"admin": ["*"]`),
		entry("listed", `"consume": ["orders"], "groups": []`), entry("prometheus", `"monitor": true`),
		entry("auditor", `"consume": ["$dlq.*"], "groups": []`),
		entry("support", `"consume": ["$dlq.billing", "orders"], "groups": []`))))
	if err != nil {
		t.Fatal(err)
	}
	const advice = `: list those that it uses, or allow all with "groups": ["*"]`
	want := []string{
		`user "worker" has no "groups", so its consumer groups must match "worker*"` + advice,
		`user "shop" has no "groups", so its producer groups and transactional ids must match "shop*"` + advice,
		`user "auditor" may consume no source topic, so it sees no dead letters: ` +
			`add the topics that they come from to its "consume"`,
	}
	if got := rules.NarrowedUsers(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDefaultGroupsDigest_TellsAbsentGroupsFromAll(t *testing.T) {
	absent := newRig(t, entry("shop", ordersGrants))
	all := newRig(t, entry("shop", ordersGrants+", "+allGroupsLine))
	if absent.RulesDigest() != all.RulesDigest() {
		t.Error("older nodes would report the same file as different")
	}
	if absent.DefaultGroupsDigest() == all.DefaultGroupsDigest() {
		t.Error("the rules differ, but no digest does")
	}
}
