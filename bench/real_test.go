package bench

import (
	"context"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

func TestArena_RealJavaBrokers(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("starts Kafka and RocketMQ; MORTARMQ_PEER_TESTS=1 runs it")
	}
	cfg := briefConfig(t, SmallRow, SingleRow, DeliveryRow(2000), LargeBacklogRow, ClusterRow, "transactions-100",
		"publish-5000", "publishers-1000", "groups-50", "partitions-1000",
		"beside-100mb", "java-lz4", "java-zstd", "java-lz4-20000")
	cfg.Systems = slices.DeleteFunc(Peers(), func(name string) bool { return !IsJavaBroker(name) })
	cfg.Required = cfg.Systems
	checkRun(t, cfg)
}

// The base is the same binary, but is suspended for a tenth of the time.
func TestArena_RealSlowdownIsFound(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("needs an idle machine; MORTARMQ_PEER_TESTS=1 runs it")
	}
	cfg := briefConfig(t, LargeRow)
	cfg.MortardSettings, cfg.WarmupLimit = nil, time.Minute
	cfg.Systems, cfg.Rounds, cfg.Duration = WithBase([]string{Batch}), 24, time.Second
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Trial = func(ctx context.Context, e *Entrant, s *Sample) error {
		return e.WithJob(ctx, func(job load.Job) error {
			if IsBase(e.System.Name) {
				defer stall(e.Server.PIDs()[0], job.LeadIn+job.Duration/2, job.Duration/10)()
			}
			return e.MeasureTimedPart(ctx, s, job)
		})
	}
	a.runRow(t.Context(), st)
	summary := summaryOf(t, a.samples)
	t.Log(summary)
	if !regexp.MustCompile(`(?m) msgs/s .* better$`).MatchString(summary) {
		t.Errorf("the slowdown was not found: %v", a.errs)
	}
}
