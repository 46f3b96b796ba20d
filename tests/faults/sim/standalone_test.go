package sim

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// runBeside runs f for count seeds, without their main runs.
func runBeside(t *testing.T, f func(*world), first, stride, count uint64) {
	t.Helper()
	for i := range count {
		w := &world{seed: first + i*stride, seen: map[string]int{}}
		w.beside(t.Name(), f)
		if w.failed != "" {
			t.Error(w.report())
		}
	}
}

func TestStandalone_KeepsTimeThroughClockEvents(t *testing.T) { runBeside(t, runStandalone, 1, 1, 5) }

func TestFreezes_ExpireNothingEarly(t *testing.T) { runBeside(t, runFreezes, 1, 1, 3) }

func TestSoakClockFaults_OfAStandaloneBroker(t *testing.T) {
	testsize.Soak(t)
	runBeside(t, runStandalone, standaloneSeed, standaloneRuns, 1000)
}

func TestSoakClockFaults_OfFrozenHosts(t *testing.T) {
	testsize.Soak(t)
	runBeside(t, runFreezes, freezeSeed, freezeRuns, 400)
}
