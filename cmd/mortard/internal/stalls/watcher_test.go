package stalls

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// watch runs a Watcher during a scenario, with a CPU quota and waits for a CPU from the 30th second on. It returns
// the slow-commit records, and the seconds at which traces were saved.
func watch(t *testing.T, scenario func(*stat.ShardLatency)) (records []string, traced []int64) {
	var log strings.Builder
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		second := func() int64 { return int64(time.Since(began).Seconds()) }
		w := Watcher{Latency: stat.NewLatency(time.Millisecond), Log: slog.New(slog.NewTextHandler(&log, nil))}
		w.SaveTrace = func() error { traced = append(traced, second()); return nil }
		w.CPU = func() diagnosis.CPUCounters {
			short := max(second()-30, 0)
			return diagnosis.CPUCounters{
				QuotaPeriods: 10 * second(), ThrottledPeriods: 4 * short,
				WaitUs: 1_500_000 * short, RunUs: 1000 * second(),
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer cancel()
			scenario(w.Latency.Shard(1))
		}()
		w.Run(ctx)
	})
	return regexp.MustCompile(`shard=.*`).FindAllString(log.String(), -1), traced
}

func TestWatcher_LimitsRecordsAndTraces(t *testing.T) {
	records, traced := watch(t, func(s *stat.ShardLatency) {
		for range 31 {
			stages := [stat.Stages]time.Duration{time.Second, 2 * time.Second}
			s.Check(&stat.SlowCommit{Publishes: 5, Took: 3 * time.Second, Stages: stages})
			time.Sleep(2 * time.Second)
		}
	})
	const commit = "shard=1 stage=flush took=3s queue=1s flush=2s "
	if len(records) != 7 || records[0] != commit+"publishes=5 suppressed=0" ||
		records[6] != commit+"cpu_throttled_percent=40 cpu_wait_percent=150 publishes=5 suppressed=4" {
		t.Errorf("records:\n%s", strings.Join(records, "\n"))
	}
	if !slices.Equal(traced, []int64{0, 60}) {
		t.Errorf("traces at seconds %v", traced)
	}
}

func TestWatcher_AHiddenStallDoesNotSuppressASlowPublish(t *testing.T) {
	records, _ := watch(t, func(s *stat.ShardLatency) {
		for range 5 {
			s.Check(&stat.SlowCommit{Took: 150 * ms, Stages: [stat.Stages]time.Duration{stat.StageFlush: 150 * ms}})
			s.Check(&stat.SlowCommit{
				Publishes: 1, Took: 200 * ms, Stages: [stat.Stages]time.Duration{stat.StageQueue: 200 * ms},
			})
			time.Sleep(time.Second)
		}
	})
	if len(records) != 2 || !strings.Contains(records[1], "stage=queue") {
		t.Errorf("records:\n%s", strings.Join(records, "\n"))
	}
}

func TestWatcher_NamesTheWorkThatASlowFlushMet(t *testing.T) {
	work := stat.WorkSet(0).With(stat.WorkSweep).With(stat.WorkRemoval)
	records, _ := watch(t, func(s *stat.ShardLatency) {
		for _, stage := range []stat.Stage{stat.StageFlush, stat.StageQueue} {
			c := stat.SlowCommit{Took: time.Second, Work: work}
			c.Stages[stage] = time.Second
			s.Check(&c)
			time.Sleep(logEvery + time.Second)
		}
	})
	if len(records) != 2 || !strings.Contains(records[0], " work=sweep,removal ") ||
		strings.Contains(records[1], "work=") {
		t.Errorf("records:\n%s", strings.Join(records, "\n"))
	}
}

func TestWatcher_TracesAHungWriteOnce(t *testing.T) {
	_, traced := watch(t, func(s *stat.ShardLatency) {
		began := time.Now()
		s.OldestWrite.Reset(func() time.Duration { return time.Since(began) })
		time.Sleep(4500 * time.Millisecond)
		for range 5 {
			time.Sleep(time.Second)
			s.OldestWrite.Set(time.Since(began))
		}
		time.Sleep(5 * time.Minute)
	})
	if !slices.Equal(traced, []int64{11}) {
		t.Errorf("traces at seconds %v, want one for the write that began at 9.5", traced)
	}
}
