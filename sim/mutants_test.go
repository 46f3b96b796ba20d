package sim

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

func TestMutants_HaveRecordedSeeds(t *testing.T) {
	for _, m := range Mutants {
		if mutantSeeds[m.Name].seed == 0 {
			t.Errorf("%s has no recorded seed", m.Name)
		}
	}
	if len(mutantSeeds) != len(Mutants) {
		t.Errorf("%d seeds are recorded for %d mutants", len(mutantSeeds), len(Mutants))
	}
}

// Without the build tag a mutant has no effect, so its recorded seed and the search must both miss it.
func TestRunMutants_ReturnsWhatItMissed(t *testing.T) {
	names := []string{"no-such-mutant", "ledger-forgotten"}
	want := names
	if mutant.Enabled {
		want = names[:1]
	}
	var out strings.Builder
	missed := RunMutants(ManyOptions{First: 1, Count: 1, Run: Options{Logs: -1}}, names, &out)
	if !slices.Equal(missed, want) {
		t.Errorf("missed %v, want %v:\n%s", missed, want, &out)
	}
}
