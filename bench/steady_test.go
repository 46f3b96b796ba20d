package bench

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/report"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestSteady_RecordsARealBrokerOnBothPorts(t *testing.T) {
	cfg := briefConfig(t, "steady-deletion")
	cfg.Systems, cfg.WarmupLimit = []string{systems.Mortard, systems.Franz}, 0
	cfg.FlushProbe = true
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	a.runRow(t.Context(), st)
	if len(a.samples) != 2 {
		t.Fatal(a.errs)
	}
	for _, s := range a.samples {
		o := s.Steady
		if s.Messages != 20 || !o.WorkCounted || len(o.Seconds) != 1 || min(o.WorstP99(), o.Seconds[0].ProbeFlush) <= 0 {
			t.Errorf("%s: got %d messages and %+v", s.System, s.Messages, o)
		}
	}
	if err := report.WriteCharts(cfg.Out, a.samples); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(cfg.Out, "steady-mortard-franz.svg")); err != nil {
		t.Error(err)
	}
	wantInText(t, summaryOf(t, a.samples), "beside a deletion", "flush probe", "MB by retention")
}

func TestSteady_SendsEachMessageToTheNextPartition(t *testing.T) {
	cfg := briefConfig(t, "steady-4")
	cfg.Systems, cfg.WarmupLimit = []string{systems.Mortard, systems.Franz}, 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Partitions = 11 // each gets one message at first, and two of the 22 in the lead-in and the turn
	st.Trial = func(ctx context.Context, e *rows.Entrant, s *results.Sample) error {
		return e.WithJob(ctx, func(job load.Job) error {
			var metrics bytes.Buffer
			err := errors.Join(e.MeasureTimedPart(ctx, s, job), e.Server.Daemons()[0].Fetch("/metrics", &metrics))
			third := regexp.MustCompile(`(?m)^mortarmq_partition_last_seq\{.*"` + job.Topic.Name + `".*\} 3$`)
			if got := len(third.FindAll(metrics.Bytes(), -1)); got != st.Partitions {
				t.Errorf("%s: %d partitions have three messages", s.System, got)
			}
			return err
		})
	}
	a.runRow(t.Context(), st)
	if len(a.samples) != 2 {
		t.Fatal(a.errs)
	}
}
