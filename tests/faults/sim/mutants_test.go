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

func TestWithSeeds_ChangesOnlyTheNamedEntry(t *testing.T) {
	const source = "package sim\n\nvar m = seeds{\n\t\"a\":   {7, 7},\n\t\"b-a\": {7, 1},\n}\n"
	got, err := withSeeds([]byte(source), map[string]uint64{"a": 14})
	if want := strings.Replace(source, "{7, 7}", "{14, 7}", 1); err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := withSeeds([]byte(source), map[string]uint64{"c": 1}); err == nil {
		t.Error("a mutant without an entry was accepted")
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
