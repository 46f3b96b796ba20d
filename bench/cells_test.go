package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/report"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

func TestCells_MeasureEachSide(t *testing.T) {
	t.Parallel()
	cfg := briefConfig(t, "publish/http/secure", "latency/rocketmq/100b", "retry/share/64-workers")
	samples := checkRun(t, cfg)
	var table strings.Builder
	if err := report.WriteSummary(&table, samples); err != nil {
		t.Fatal(err)
	}
	for _, name := range cfg.Rows {
		for _, side := range []string{features.WorkSide, features.FloorSide, features.BaseSide} {
			if g := results.Find(results.Groups(samples), name, side); g == nil || g.Spread(results.MsgsPerSec).Low <= 0 {
				t.Errorf("%s has no rate in %s", side, name)
			}
		}
		if !strings.Contains(table.String(), name) {
			t.Errorf("the table lacks %s:\n%s", name, &table)
		}
	}
}

func TestCells_FailureEndsOnlyItsCell(t *testing.T) {
	t.Parallel()
	cell := func(name string, outcome error) features.Cell {
		work := features.Work{Setup: features.EmptyHTTP, Run: func(_ context.Context, turn *features.Turn) error {
			return turn.Measure(1, func() (load.Result, error) { return load.Result{}, outcome })
		}}
		return features.Cell{Feature: name, Work: work, Floor: work, Figure: features.Rate}
	}
	broken := errors.New("broken")
	var failures []string
	r := features.Runner{Dir: t.TempDir(), Log: t.Output(), Record: func(samples []results.Sample) {
		failures = append(failures, samples[0].Failure)
	}}
	err := r.Run(t.Context(), []features.Cell{
		cell("failing", broken), cell("missing", fmt.Errorf("%w: no runtime", rows.ErrSkipped)), cell("idle", nil),
	})
	if !errors.Is(err, broken) || errors.Is(err, rows.ErrSkipped) {
		t.Errorf("got %v, want the failures without the skipped cell", err)
	}
	if want := []string{"broken", "skipped: no runtime", "no work was done"}; !slices.Equal(failures, want) {
		t.Errorf("got the failures %q, want %q", failures, want)
	}
}

func TestCells_HaveDistinctNamesOfThreeParts(t *testing.T) {
	names := features.Names()
	for i, name := range names {
		if slices.Contains(names[:i], name) || strings.Count(name, "/") != 2 || strings.ContainsAny(name, " ,") {
			t.Errorf("%q does not select one cell", name)
		}
	}
}
