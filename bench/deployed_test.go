package bench

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestSoakDeployed_CountsOnlyTheTimedPart(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "publish-5000", "groups-50", "beside-100mb")
	cfg.Systems, cfg.WarmupLimit = []string{systems.Mortard, systems.TLS}, 0
	var saved []int
	cfg.Checkpoint = func(samples []results.Sample) { saved = append(saved, len(samples)) }
	want := map[string]uint64{"publish-5000": 100, "groups-50": 2 * 50, "beside-100mb": 10} // in 20 ms
	for _, s := range checkRun(t, cfg) {
		if s.Messages != want[s.Row] || results.P50(&s) <= 0 || (s.Row != "beside-100mb" && results.CPU(&s) <= 0) {
			t.Errorf("%s, %s: %d messages, want %d: %s", s.Row, s.System, s.Messages, want[s.Row], s.Brief())
		}
	}
	if !slices.Equal(saved, []int{2, 3, 4}) {
		t.Errorf("the checkpoints had %v samples", saved)
	}
	cfg.Model = cfg.Mortard
	if _, err := cfg.install(systems.ModelOneShard); err == nil || !strings.Contains(err.Error(), "modeldisk") {
		t.Errorf("an ordinary mortard as the model: %v", err)
	}
}
