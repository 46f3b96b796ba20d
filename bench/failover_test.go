package bench

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func briefFailover(t *testing.T, rows ...string) *Config {
	t.Helper()
	if err := checkNode(); err != nil {
		t.Skip(err)
	}
	cfg := briefFaults(t, rows...)
	cfg.Versus.testClients = 5 * crowdProcesses
	return cfg
}

func TestFailover_EveryPathWaitsForTheElection(t *testing.T) {
	cfg, before := briefFailover(t, "fault-killed-lease-1000", idleClientsRow), children()
	for _, s := range checkVersus(t, cfg) {
		for key, figure := range s.Values {
			if strings.HasSuffix(key, "_ms") && figure < 500 {
				t.Errorf("%s: %s is %v, which is less than half of the lease", s.Variant, key, figure)
			}
		}
		if s.Values[electionsKey] < 1 {
			t.Errorf("%s: got %v", s.Variant, s.Values)
		}
	}
	if left := children() - before; left > 0 {
		t.Errorf("%d processes are left", left)
	}
}

func TestSoakFailover_MeasuresEveryRow(t *testing.T) {
	testsize.Soak(t)
	checkVersus(t, briefFailover(t, FailoverRows()...))
}

func TestUpdatePage_ShowsTheMedianAndTheLongestFailover(t *testing.T) {
	const page = "<!-- begin failover -->\n<!-- end failover -->\n" +
		"<!-- begin idle-clients -->\n<!-- end idle-clients -->\n"
	turn := func(row string, values map[string]float64) Sample {
		return Sample{Workload: Versus, Variant: row, System: mortardName, Values: values}
	}
	samples := []Sample{
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 310, electionsKey: 1}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 620, electionsKey: 2}),
		turn("fault-silent-lease-200", map[string]float64{"go_ms": 300, electionsKey: 1}),
		turn(idleClientsRow, map[string]float64{idleCPUKey: 120, idleMemoryKey: 800, idleRecoveredKey: 3000}),
	}
	wantAll(t, strings.Join(strings.Fields(updated(t, "perf.md", page, samples)), " "),
		"| Silent | 200 | MortarMQ | 310 (620) |", "second election in 1 of 3", "| MortarMQ | 120 | 800 | 3,000 | |")
	if tables := versusReport(groups(samples)).Tables; len(tables) != 2 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
	err := UpdatePage(tempPage(t, "perf.md", page), &Environment{}, slices.Delete(samples, 0, 1))
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
