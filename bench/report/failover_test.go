package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestUpdatePage_ShowsTheMedianAndTheLongestFailover(t *testing.T) {
	const page = "<!-- begin failover -->\n<!-- end failover -->\n" +
		"<!-- begin idle-clients -->\n<!-- end idle-clients -->\n"
	turn := func(row string, values map[string]float64) results.Sample {
		return results.Sample{Row: row, System: systems.Mortard, Values: values}
	}
	samples := []results.Sample{
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 310, rows.ElectionsKey: 1}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 620, rows.ElectionsKey: 2}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 300, rows.ElectionsKey: 1}),
		turn(rows.IdleClientsRow, map[string]float64{rows.IdleCPUKey: 120, rows.IdleMemoryKey: 800,
			rows.IdleRecoveredKey: 3000}),
	}
	wantAll(t, strings.Join(strings.Fields(updated(t, "perf.md", page, samples)), " "),
		"| Silent | 200 | MortarMQ | 310 (620) |", "second election in 1 of 3", "| MortarMQ | 120 | 800 | 3,000 | |")
	if tables := reportOf(results.Groups(samples)).Tables; len(tables) != 2 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
	err := UpdatePage(tempPage(t, "perf.md", page), &results.Environment{}, slices.Delete(samples, 0, 1))
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
