package history

import (
	"maps"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

func TestPlan_GroupsCombineTheirFeatures(t *testing.T) {
	missing := map[string]func(*groupPlan) bool{
		"a hog and order per key":   func(g *groupPlan) bool { return g.has(hogs) && g.byKey },
		"a crash and order per key": func(g *groupPlan) bool { return g.has(crashes) && g.byKey },
		"a crash and order":         func(g *groupPlan) bool { return g.has(crashes) && g.kind == orderedGroup },
		"a hog and RocketMQ": func(g *groupPlan) bool {
			return g.has(hogs) && g.workers[0].driver.port == rocketMQPort
		},
		"transactions and the consumer protocol": func(g *groupPlan) bool {
			return g.commitsInTransactions() && g.assignsOnServer()
		},
	}
	for seed := range uint64(200) {
		groups := NewPlan(seed, true).groups
		maps.DeleteFunc(missing, func(_ string, has func(*groupPlan) bool) bool {
			return slices.ContainsFunc(groups, has)
		})
	}
	for name := range missing {
		t.Errorf("no group has %s", name)
	}
}

func TestHog_LosesItsMessageUnlessItWasRedeliveredDuringARoleChange(t *testing.T) {
	disturbances := []check.Disturbance{{From: 10, To: 20, RoleChange: true}, {From: 30, To: 40}}
	for _, c := range []struct {
		name string
		job  check.Job
		want bool
	}{
		{"during a role change", check.Job{Started: 15}, true},
		{"during a role change, with a confirmed ACK", check.Job{Started: 15, Acknowledged: 16}, false},
		{"after a role change", check.Job{Started: 21}, false},
		{"during another fault", check.Job{Started: 35}, false},
	} {
		if got := mayHaveResumed(&c.job, disturbances); got != c.want {
			t.Errorf("redelivered %s: the hog may have resumed: %v, want %v", c.name, got, c.want)
		}
	}
}
