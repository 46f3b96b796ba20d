package bench

import (
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

func TestCrowds_MeasureAQuietTopicAloneAndBesideThem(t *testing.T) {
	cfg := briefConfig(t, "beside-slow-consumers")
	cfg.Base, cfg.WarmupLimit = "", 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	small := rows.SlowCrowd
	small.Consumers, small.Partitions, small.Backlog = 2, 2, 100
	st.Trial = small.Trial
	before := children()
	a.runRow(t.Context(), st)
	if left := children() - before - len(a.hosts); len(a.samples) != 2 || left > 0 {
		t.Fatalf("got %d samples and %v, and %d clients still run", len(a.samples), a.errs, left)
	}
	for _, s := range a.samples {
		if s.Messages != rows.QuietJob.Messages(st.length) || results.P50(&s) <= 0 || s.Values[rows.AloneP99Key] <= 0 ||
			s.Values[rows.CrowdStartKey] <= 0 {
			t.Errorf("%s: %d messages: %s", s.System, s.Messages, s.Brief())
		}
	}
}
