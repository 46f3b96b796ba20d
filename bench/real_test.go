package bench

import (
	"context"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

func TestVersus_RealJavaBrokers(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("starts Kafka and RocketMQ; MORTARMQ_PEER_TESTS=1 (make bench-peers-test) runs it")
	}
	cfg := briefVersus(t, smallRow, singleRow, deliveryRow(2000), largeBacklogRow, clusterRow, transactionsRow,
		pacedRow, publishersRow, groupsRow, widePartitionsRow, steadyNeighborRow, lz4Row, zstdRow, steadyJavaRow)
	cfg.Versus.Systems, cfg.Versus.Required = VersusPeers(), VersusPeers()
	checkVersus(t, cfg)
}

// The base is the same binary, but is suspended for a tenth of the time.
func TestVersus_RealSlowdownIsFound(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("needs an idle machine; MORTARMQ_PEER_TESTS=1 (make bench-peers-test) runs it")
	}
	cfg := briefVersus(t, largeRow)
	cfg.JournalForAll, cfg.Versus.WarmupLimit = false, time.Minute
	cfg.Versus.Systems, cfg.Versus.Rounds, cfg.Versus.Duration = withBase([]string{batchSystem}), 24, time.Second
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.trial = func(ctx context.Context, e *entrant, s *Sample) error {
		return e.withJob(ctx, func(job load.Job) error {
			if e.system.broker == releaseName {
				defer stall(e.host.pids()[0], job.LeadIn+job.Duration/2, job.Duration/10)()
			}
			return e.measureTimedPart(ctx, s, job)
		})
	}
	a.runRow(t.Context(), st, false)
	table := againstBase.table(groups(a.samples))
	t.Log(table.Text())
	if len(table.Rows) == 0 || table.Rows[0][5] != better {
		t.Errorf("the slowdown was not found: %v", a.errs)
	}
}

// stall suspends a process once, after a delay. The result waits until that is over.
func stall(pid int, delay, length time.Duration) (wait func()) {
	done := make(chan struct{})
	time.AfterFunc(delay, func() {
		defer close(done)
		syscall.Kill(pid, syscall.SIGSTOP)
		time.Sleep(length)
		syscall.Kill(pid, syscall.SIGCONT)
	})
	return func() { <-done }
}
