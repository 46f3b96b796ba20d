package bench

import (
	"slices"
	"strings"
	"testing"
)

func TestUpdatePage_ShowsTheMedianAndTheLongestFailover(t *testing.T) {
	const page = "<!-- begin failover -->\n<!-- end failover -->\n" +
		"<!-- begin idle-clients -->\n<!-- end idle-clients -->\n"
	turn := func(row string, values map[string]float64) Sample {
		return Sample{Row: row, System: Mortard, Values: values}
	}
	samples := []Sample{
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 310, ElectionsKey: 1}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 620, ElectionsKey: 2}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 300, ElectionsKey: 1}),
		turn(IdleClientsRow, map[string]float64{IdleCPUKey: 120, IdleMemoryKey: 800, IdleRecoveredKey: 3000}),
	}
	wantAll(t, strings.Join(strings.Fields(updated(t, "perf.md", page, samples)), " "),
		"| Silent | 200 | MortarMQ | 310 (620) |", "second election in 1 of 3", "| MortarMQ | 120 | 800 | 3,000 | |")
	if tables := reportOf(Groups(samples)).Tables; len(tables) != 2 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
	err := UpdatePage(tempPage(t, "perf.md", page), &Environment{}, slices.Delete(samples, 0, 1))
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
