package crash

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

func newTarget(t *testing.T, config map[string]any) *DaemonTarget {
	t.Helper()
	target := NewDaemonTarget(site.Mortard(), filepath.Join(t.TempDir(), "data"), config)
	t.Cleanup(func() {
		if target.d != nil {
			target.Kill()
			if t.Failed() {
				t.Log(target.d.Log())
			}
		}
	})
	return target
}

// The tests here kill only a few brokers, once for each thing that a kill may meet; make soak kills as many as there is time for.

// io_backend auto is io_uring where it was built in and the kernel has it.
func TestCrash_NothingAcknowledgedIsLost(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		backend string
		seed    uint64
		rounds  int
	}{
		{"auto", 1, 4},
		{"pread", 3, 2},
	} {
		t.Run(fmt.Sprintf("%s, seed %d", tt.backend, tt.seed), func(t *testing.T) {
			t.Parallel()
			s := DefaultScenario(fixture.Seed(t, tt.seed))
			s.Rounds, s.Logf = tt.rounds, t.Logf
			if testing.Short() {
				s.Rounds /= 2
			}
			if err := s.Run(t.Context(), newTarget(t, map[string]any{"io_backend": tt.backend})); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestCrash_BatchesAndSingleMessagesOnSeveralShards(t *testing.T) {
	t.Parallel()
	s := DefaultScenario(fixture.Seed(t, 7))
	s.Batches, s.Rounds, s.Logf = true, 4, t.Logf
	if err := s.Run(t.Context(), newTarget(t, map[string]any{"shards": 3})); err != nil {
		t.Fatal(err)
	}
}

// Settings that differ with the seed, as in the soak run.
func TestCrash_VariedSettings(t *testing.T) {
	t.Parallel()
	s, config := Varied(fixture.Seed(t, 6))
	t.Logf("%d partitions, %d producers, %v", s.Partitions, s.Producers, config)
	s.Rounds, s.Logf = 2, t.Logf
	if err := s.Run(t.Context(), newTarget(t, config)); err != nil {
		t.Fatal(err)
	}
}

func TestShutdown_UnderLoadExitsCleanlyAndLosesNothing(t *testing.T) {
	t.Parallel()
	s := DefaultScenario(fixture.Seed(t, 4))
	s.Rounds, s.StopOneIn, s.FlickerOneIn, s.FullCheckEvery, s.Logf = 4, 1, 0, 2, t.Logf
	if err := s.Run(t.Context(), newTarget(t, nil)); err != nil {
		t.Fatal(err)
	}
}

func TestCrash_TopicsStayCreatedAndDeleted(t *testing.T) {
	t.Parallel()
	s := TopicScenario{Seed: fixture.Seed(t, 5), Rounds: 2, LoadMin: 20 * time.Millisecond, LoadMax: 200 * time.Millisecond}
	if err := s.Run(t.Context(), newTarget(t, nil)); err != nil {
		t.Fatal(err)
	}
}
