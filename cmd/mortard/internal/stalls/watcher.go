// Package stalls reports slow commits away from the commit path: in the log, and with an execution trace.
package stalls

import (
	"context"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// logEvery is the least time between two log records, and traceEvery between two saved traces.
	logEvery   = 10 * time.Second
	traceEvery = time.Minute
	// A write that is in progress at two checks, checkEvery apart, has stalled.
	checkEvery = time.Second
)

// Watcher consumes the slow commits of a broker.
type Watcher struct {
	Latency    *stat.Latency
	Log        *slog.Logger
	Throttling func() cgroup.Throttling
	// SaveTrace is nil unless traces are wanted.
	SaveTrace func() error

	nextLog, nextTrace time.Time
	// counted is the number of slow commits at the last log record.
	counted uint64
	// cpu has the last two readings of Throttling, the older one first.
	cpu    [2]cgroup.Throttling
	writes map[int]write // by shard
}

// write is a value of stat.ShardLatency.Flushing, and the number of checks that have seen it.
type write struct {
	id     int64
	checks int
}

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	first := w.Throttling()
	w.cpu, w.writes = [2]cgroup.Throttling{first, first}, map[int]write{}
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
			w.cpu = [2]cgroup.Throttling{w.cpu[1], w.Throttling()}
		case <-check:
			w.checkWrites()
		}
	}
}

// checkWrites traces each stalled write once. A write that hangs never becomes a slow commit.
func (w *Watcher) checkWrites() {
	for i, s := range w.Latency.Shards() {
		current := write{id: s.Flushing.Load(), checks: 1}
		if last := w.writes[i]; current.id != 0 && current.id == last.id {
			current.checks += last.checks
		}
		w.writes[i] = current
		if current.checks == 2 {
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
	if time.Now().Before(w.nextLog) {
		return
	}
	w.nextLog = time.Now().Add(logEvery)
	attrs := []any{"shard", c.Shard, "stage", c.Longest().String(), "took", c.Took.Round(time.Microsecond)}
	for stage := range stat.Stages {
		if d := c.Stages[stage]; d > 0 {
			attrs = append(attrs, stage.String(), d.Round(time.Microsecond))
		}
	}
	if now, before := w.Throttling(), w.cpu[0]; now.Throttled > before.Throttled && now.Periods > before.Periods {
		percent := 100 * (now.Throttled - before.Throttled) / (now.Periods - before.Periods)
		attrs = append(attrs, "cpu_throttled_percent", max(percent, 1))
	}
	attrs = append(attrs, "publishes", c.Publishes, "suppressed", w.suppressed())
	w.Log.Warn("slow commit; see docs/operating/latency.md", append([]any{logevent.SlowCommit.Attr()}, attrs...)...)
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
