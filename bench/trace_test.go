package bench

import "testing"

func TestTrace_ReadsARealBrokerAndWriter(t *testing.T) {
	cfg := briefConfig(t, "trace-100000")
	cfg.Systems, cfg.WarmupLimit = []string{mortardName}, 0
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
		if r, err := h.readJournals(); err != nil || r.files < 2 || len(r.flushes.countWithin) == 0 {
			t.Errorf("got %+v and %v", r, err)
		}
	}
	wantInText(t, summaryOf(t, a.samples), "Traced turns")
}
