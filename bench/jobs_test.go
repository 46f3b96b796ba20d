package bench

import (
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func checkJobs(t *testing.T, system string) {
	cfg := briefConfig(t, rows.InSet(rows.JobsSet)...)
	cfg.Systems, cfg.Required, cfg.WarmupLimit = []string{system}, []string{system}, 0
	samples := checkRun(t, cfg)
	if len(samples) != 3 {
		t.Fatalf("got %d samples, want 3", len(samples))
	}
	for _, s := range samples {
		if s.MsgsPerSec <= 0 || (s.Latency != nil) != (s.Row == "jobs-start") {
			t.Errorf("%s: %v jobs a second, latency %v", s.Row, s.MsgsPerSec, s.Latency)
		}
	}
}

func TestJobs_HaveRatesAndATimeToStart(t *testing.T) { checkJobs(t, systems.Mortard) }

func TestJobs_RealNATS(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("builds and starts NATS; MORTARMQ_PEER_TESTS=1 runs it")
	}
	checkJobs(t, systems.NATS)
}
