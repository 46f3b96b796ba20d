package broker

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/stalls"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/admin"
)

// diagnostics implements admin.Diagnostics.
type diagnostics struct {
	config   *config.Config
	peers    func() []config.Peer // as last reloaded
	latency  *stat.Latency
	recorder stalls.Recorder
	logs     *logqueue.Queue
}

// watch reports slow commits until ctx ends.
func (d *diagnostics) watch(ctx context.Context, log *slog.Logger) {
	w := stalls.Watcher{Latency: d.latency, Log: log, Throttling: cpuThrottling}
	if d.config.StallTrace {
		if err := d.recorder.Start(); err != nil {
			log.Warn("cannot start the stall trace", logevent.StallTraceFailed.Attr(), "error", err)
		} else {
			defer d.recorder.Stop()
			w.SaveTrace = d.recorder.Save
		}
	}
	w.Run(ctx)
}

func cpuThrottling() cgroup.Throttling { return cgroup.CPUThrottling(os.DirFS("/")) }

func (d *diagnostics) Latency() *stat.Latency          { return d.latency }
func (d *diagnostics) StallTrace() ([]byte, time.Time) { return d.recorder.Last() }

func (d *diagnostics) Settings() map[string]any {
	current := *d.config
	current.Peers = d.peers()
	return current.SafeSettings()
}

func (d *diagnostics) Counters() []admin.Counter {
	t := cpuThrottling()
	return append(logCounters(d.logs.Stats()), []admin.Counter{
		{Name: "mortarmq_cpu_quota_cores", Value: t.Processors, Gauge: true,
			Help: "The strictest CPU quota of the broker's control groups; 0 without one."},
		{Name: "mortarmq_cpu_periods_total", Value: float64(t.Periods),
			Help: "Periods of the CPU quota in which the broker's control group ran."},
		{Name: "mortarmq_cpu_throttled_periods_total", Value: float64(t.Throttled),
			Help: "Periods in which the kernel stopped the broker because the CPU quota was used up."},
		{Name: "mortarmq_cpu_throttled_seconds_total", Value: t.Time.Seconds(),
			Help: "Time for which the CPU quota stopped the broker, summed over CPUs."},
	}...)
}
