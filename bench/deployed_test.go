package bench

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestSoakDeployed_CountsOnlyTheTimedPart(t *testing.T) {
	testsize.Soak(t)
	cfg := briefVersus(t, pacedRow, groupsRow, steadyNeighborRow)
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{mortardName, tlsSystem}, 0
	var saved []int
	cfg.Checkpoint = func(samples []Sample) { saved = append(saved, len(samples)) }
	want := map[string]uint64{pacedRow: 100, groupsRow: 2 * 50, steadyNeighborRow: 10} // in 20 ms
	for _, s := range checkVersus(t, cfg) {
		if s.Messages != want[s.Variant] || p50(&s) <= 0 || (s.Variant != steadyNeighborRow && cpu(&s) <= 0) {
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
	cfg.Versus.Rows, cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{pacedRow}, []string{mortardName}, 0
	a := newTestArena(t, cfg)
	healthy := cfg.steps()[0]
	dying := cfg.steps()[0]
	dying.trial = func(ctx context.Context, e *entrant, _ *Sample) error {
		if err := syscall.Kill(e.host.pids()[0], syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
		return ctx.Err()
	}
	a.runRow(t.Context(), dying, false)
	a.stopHostsExcept([]step{healthy})
	a.runRow(t.Context(), healthy, false)
	if len(a.samples) != 1 || errors.Join(a.errs...) == nil {
		t.Errorf("got %d samples and %v", len(a.samples), a.errs)
	}
}
