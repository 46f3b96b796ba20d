// Package stalls reports slow commits and disk stalls away from the commit path: in the log, in counters, and with an
// execution trace.
package stalls

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

const (
	// logEvery is the least time between two log records of a kind, and traceEvery between two saved traces.
	logEvery   = 10 * time.Second
	traceEvery = time.Minute
	// checkEvery is the time between two checks for a hung write, and the age from which a write counts as one.
	checkEvery = time.Second
)

// Watcher consumes the slow commits of a broker.
type Watcher struct {
	Latency *stat.Latency
	Log     *slog.Logger
	CPU     func() diagnosis.CPUCounters
	// SaveTrace is nil unless traces are wanted.
	SaveTrace func() error

	// nextFlushLog applies to the records of flushes that no publish waited for, and nextLog to the others.
	nextLog, nextFlushLog, nextTrace time.Time
	// counted is the number of slow commits at the last log record.
	counted uint64
	// cpu has the last two readings of CPU, the older one first.
	cpu [2]cpuReading
}

type cpuReading struct {
	diagnosis.CPUCounters
	at time.Time
}

func (w *Watcher) readCPU() cpuReading { return cpuReading{w.CPU(), time.Now()} }

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	first := w.readCPU()
	w.cpu = [2]cpuReading{first, first}
	readCPU := time.Tick(logEvery)
	var check <-chan time.Time
	if w.SaveTrace != nil {
		check = time.Tick(checkEvery)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-w.Latency.SlowCommits():
			w.trace() // first, because the log may be on the stalled disk
			w.report(c)
		case <-readCPU:
			w.cpu = [2]cpuReading{w.cpu[1], w.readCPU()}
		case <-check:
			w.checkWrites()
		}
	}
}

// checkWrites traces each stalled write once. A write that hangs never becomes a slow commit.
func (w *Watcher) checkWrites() {
	for _, s := range w.Latency.Shards() {
		// The range is wide enough for a late check, and too short for a second trace.
		if age := s.OldestWrite.Age(); age >= checkEvery && age < traceEvery/2 {
			w.trace()
		}
	}
}

func (w *Watcher) trace() {
	if w.SaveTrace == nil || time.Now().Before(w.nextTrace) {
		return
	}
	w.nextTrace = time.Now().Add(traceEvery)
	if err := w.SaveTrace(); err != nil {
		w.Log.Warn("cannot save the stall trace", logevent.StallTraceFailed.Attr(), "error", err)
		return
	}
	w.Log.Info("stall trace saved; fetch it from /debug/stall-trace", logevent.StallTraceSaved.Attr())
}

func (w *Watcher) report(c stat.SlowCommit) {
	next := &w.nextLog
	if c.Publishes == 0 {
		// With one limit for both, a stall that clients do not notice would suppress the records of what delays them.
		next = &w.nextFlushLog
	}
	if time.Now().Before(*next) {
		return
	}
	*next = time.Now().Add(logEvery)
	attrs := []any{"shard", c.Shard, "stage", c.Longest().String(), "took", c.Took.Round(time.Microsecond)}
	for stage := range stat.Stages {
		if d := c.Stages[stage]; d > 0 {
			attrs = append(attrs, stage.String(), d.Round(time.Microsecond))
		}
	}
	if c.Work != 0 && c.Longest() == stat.StageFlush {
		attrs = append(attrs, "work", c.Work.String())
	}
	// A lack of CPU time lengthens whichever stage it hits, so the stage alone would mislead.
	before := w.cpu[0]
	use := w.CPU().Since(before.CPUCounters, time.Since(before.at))
	if use.ThrottledShare > 0 {
		attrs = append(attrs, "cpu_throttled_percent", max(int(math.Round(100*use.ThrottledShare)), 1))
	}
	if use.KeptWaiting() {
		attrs = append(attrs, "cpu_wait_percent", int(100*use.WaitShare))
	}
	if percent := int(100 * use.StealShare); percent > 0 {
		attrs = append(attrs, "cpu_steal_percent", percent)
	}
	attrs = append(attrs, "publishes", c.Publishes, "suppressed", w.suppressed())
	w.Log.Warn("slow commit; 'mortarmq latency' names the cause",
		append([]any{logevent.SlowCommit.Attr()}, attrs...)...)
}

// suppressed returns how many slow commits there were since the last call, besides the one being logged.
func (w *Watcher) suppressed() uint64 {
	before := w.counted
	w.counted = 0
	for _, s := range w.Latency.Shards() {
		for stage := range s.Slow {
			w.counted += s.Slow[stage].Load()
		}
	}
	return max(w.counted-before, 1) - 1
}
