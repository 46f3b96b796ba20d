package bench

import (
	"testing"

	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestTrace_ReadsARealBrokerAndWriter(t *testing.T) {
	cfg := briefConfig(t, "trace-100000")
	cfg.Systems, cfg.WarmupLimit = []string{systems.Mortard}, 0
	a := newTestArena(t, cfg)
	a.runRow(t.Context(), cfg.steps()[0])
	if len(a.samples) != 1 {
		t.Fatal(a.errs)
	}
	if got := a.samples[0].Trace; min(got.MeanFlushSeconds, got.MeanPublishSeconds) <= 0 ||
		got.Writer.Took <= 0 || got.Began.IsZero() {
		t.Errorf("got %+v", got)
	}
	for _, h := range a.hosts {
		if r, err := h.ReadJournals(); err != nil || r.Files < 2 || len(r.Flushes.CountWithin) == 0 {
			t.Errorf("got %+v and %v", r, err)
		}
	}
	wantInText(t, summaryOf(t, a.samples), "Traced turns")
}
