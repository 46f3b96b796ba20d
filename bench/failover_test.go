package bench

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func briefFailover(t *testing.T, names ...string) *Config {
	t.Helper()
	if err := rows.CheckNode(); err != nil {
		t.Skip(err)
	}
	cfg := briefFaults(t, names...)
	cfg.IdleClients = 20
	return cfg
}

func TestFailover_EveryPathWaitsForTheElection(t *testing.T) {
	cfg, before := briefFailover(t, "fault-killed-lease-1000", rows.IdleClientsRow), children()
	for _, s := range checkRun(t, cfg) {
		for key, figure := range s.Values {
			if strings.HasSuffix(key, "_ms") && figure < 500 {
				t.Errorf("%s: %s is %v, which is less than half of the lease", s.Row, key, figure)
			}
		}
		if s.Values[rows.ElectionsKey] < 1 {
			t.Errorf("%s: got %v", s.Row, s.Values)
		}
	}
	if left := children() - before; left > 0 {
		t.Errorf("%d processes are left", left)
	}
}

func TestSoakFailover_MeasuresEveryRow(t *testing.T) {
	testsize.Soak(t)
	checkRun(t, briefFailover(t, rows.InSet(rows.FailoverSet)...))
}
