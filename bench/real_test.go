package bench

import (
	"context"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestArena_RealJavaBrokers(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("starts Kafka and RocketMQ; MORTARMQ_PEER_TESTS=1 runs it")
	}
	cfg := briefConfig(t, rows.SmallRow, rows.SingleRow, rows.DeliveryRow(2000), rows.LargeBacklogRow, rows.ClusterRow,
		"transactions-100", "publish-5000", "publishers-1000", "groups-50", "partitions-1000", "beside-100mb",
		"java-lz4", "java-zstd", "java-lz4-20000")
	cfg.Systems = slices.DeleteFunc(systems.Peers(), func(name string) bool { return !systems.IsJavaBroker(name) })
	cfg.Required = cfg.Systems
	checkRun(t, cfg)
}

// The base is the same binary, but is suspended for a tenth of the time.
func TestArena_RealSlowdownIsFound(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("needs an idle machine; MORTARMQ_PEER_TESTS=1 runs it")
	}
	cfg := briefConfig(t, rows.LargeRow)
	cfg.MortardSettings, cfg.WarmupLimit = nil, time.Minute
	cfg.Systems, cfg.Rounds, cfg.Duration = systems.WithBase([]string{systems.Batch}), 24, time.Second
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Trial = func(ctx context.Context, e *rows.Entrant, s *results.Sample) error {
		return e.WithJob(ctx, func(job load.Job) error {
			if systems.IsBase(e.System.Name) {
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
