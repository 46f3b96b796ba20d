package bench

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
)

func TestDeployed_CountsOnlyTheTimedPart(t *testing.T) {
	cfg := briefVersus(t, steadyRow, groupsRow, neighborRow)
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{mortardName, tlsSystem}, 0
	var saved []int
	cfg.Checkpoint = func(samples []Sample) { saved = append(saved, len(samples)) }
	want := map[string]uint64{steadyRow: 100, groupsRow: 2 * 50, neighborRow: 10} // in 20 ms
	for _, s := range checkVersus(t, cfg) {
		if s.Messages != want[s.Variant] || p50(&s) <= 0 || s.Variant != neighborRow && cpu(&s) <= 0 {
			t.Errorf("%s, %s: %d messages, want %d: %s", s.Variant, s.System, s.Messages, want[s.Variant], s.brief())
		}
	}
	if !slices.Equal(saved, []int{2, 3, 4}) {
		t.Errorf("the checkpoints had %v samples", saved)
	}
	if err := checkModel(cfg.Mortard); err == nil || !strings.Contains(err.Error(), "modeldisk") {
		t.Errorf("an ordinary mortard as the model: %v", err)
	}
}

func TestArena_ReplacesABrokerThatDied(t *testing.T) {
	cfg := briefVersus(t)
	cfg.Duration, cfg.Warmup, cfg.Versus.WarmupLimit = cfg.Versus.Duration, 0, 0
	a := &arena{r: &runner{cfg: cfg, dir: cfg.Dir, log: t.Output()}, systems: systems[1:2],
		hosts: map[hostKey]*host{}, broken: map[hostKey]bool{}}
	defer a.stopHostsExcept(nil)
	healthy := deployedRows()[0]
	dying := *healthy
	dying.trial = func(ctx context.Context, e *entrant, _ *Sample) error {
		if err := syscall.Kill(e.host.pids()[0], syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
		return ctx.Err()
	}
	a.runRow(t.Context(), &dying)
	a.stopHostsExcept([]*row{healthy})
	a.runRow(t.Context(), healthy)
	if len(a.samples) != 1 || errors.Join(a.errs...) == nil {
		t.Errorf("got %d samples and %v", len(a.samples), a.errs)
	}
}

func TestUpdatePage_ReportsOverloadAndLabelsTheModel(t *testing.T) {
	timed := func(row, system string, ms float64, overloaded int) []Sample {
		list := rates(row, system, 5, 5, 5)
		for i := range list {
			list[i].Latency, list[i].Overloaded = &Quantiles{P50: 1000, P99: 1000 * ms}, i < overloaded
		}
		return list
	}
	page := updated(t, "perf-deployed.md", "", slices.Concat(
		timed(steadyRow, mortardName, 13, 1), timed(steadyRow, kafkaSystem, 5, 0),
		timed(groupsRow, mortardName, 2, 0), timed(groupsRow, kafkaSystem, 900, 2),
		timed(publishersRow, mortardName, 2, 3), timed(publishersRow, kafkaSystem, 4, 0),
		timed(steadyRow, tlsSystem, 14, 0), timed(steadyRow, kafkaTLSSystem, 7, 3),
		rates(modelWaitingRow, eightShardsSystem, 8, 8, 8), rates(modelWaitingRow, oneShardSystem, 4, 4, 4)))
	table, rest, _ := strings.Cut(page, "## Where we lose")
	wantAll(t, table, "| Publish at 5,000/s: p99, ms | 13.0 | 5.00 | 2.60x, worse |",
		"| 50 groups at 100/s: p99, ms | 2.00 | overloaded | not compared |")
	wantAll(t, rest, "| Publish at 5,000/s: p99, ms | 5.00 | 13.0 |",
		"publishers at 5,000/s: p99, ms | 4.00 | overloaded", "| 7.00, although overloaded | 14.0 |",
		"Eight shards (model)", "| Eight waiting publishers, k/s | 8.00 | 4.00 | 2.00x, better |")
	if strings.Contains(table, "better") {
		t.Errorf("a lead is claimed:\n%s", table)
	}
}
