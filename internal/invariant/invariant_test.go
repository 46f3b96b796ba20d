package invariant

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

func failure() (err error) {
	defer func() { err, _ = recover().(error) }()
	Fail("log.rule", "commit", uint64(7), "leading", true)
	return nil
}

func TestFail_PanicsWithTheNameAndTheValues(t *testing.T) {
	const want = "invariant log.rule violated: commit=7 leading=true; "
	if err := failure(); err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// Without the build tag, choosing a mutant must not turn the assertions off.
func TestFail_ReturnsOnlyUnderMutants(t *testing.T) {
	mutant.Choose("some-fault")
	defer mutant.Choose("")
	if err := failure(); (err == nil) != mutant.Enabled {
		t.Errorf("mutants enabled: %t, panic: %v", mutant.Enabled, err)
	}
}
