package history

import (
	"maps"
	"slices"
	"testing"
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
