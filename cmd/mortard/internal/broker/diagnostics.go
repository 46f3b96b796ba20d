package broker

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/stalls"
	"github.com/mortarmq/mortarmq/internal/handshake"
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
	return slices.Concat(
		metrics.Logs(d.logs.Stats()), metrics.CPUQuota(cpuThrottling()), metrics.Handshakes(handshake.Shared.Stats()),
	)
}
