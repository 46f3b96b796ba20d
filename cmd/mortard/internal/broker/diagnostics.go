package broker

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/cputime"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/stalls"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/admin"
)

// diagnostics implements admin.Diagnostics.
type diagnostics struct {
	config    *config.Config
	peers     func() []config.Peer // as last reloaded
	latency   *stat.Latency
	sendWaits sendwait.Table
	cpu       *cputime.Meter
	recorder  stalls.Recorder
	logs      *logqueue.Queue
}

// watch reports slow commits and disk stalls until ctx ends.
func (d *diagnostics) watch(ctx context.Context, log *slog.Logger) {
	disks := stalls.DiskSampler{Latency: d.latency, Log: log}
	go disks.Run(ctx)
	w := stalls.Watcher{Latency: d.latency, Log: log, CPU: d.cpu.Read}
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

func (d *diagnostics) Latency() *stat.Latency          { return d.latency }
func (d *diagnostics) StallTrace() ([]byte, time.Time) { return d.recorder.Last() }

func (d *diagnostics) Settings() map[string]any {
	current := *d.config
	current.Peers = d.peers()
	return current.SafeSettings()
}

func (d *diagnostics) Counters() []admin.Counter {
	return slices.Concat(
		metrics.Logs(d.logs.Stats()), metrics.CPUQuota(cgroup.CPUThrottling(d.cpu.Root)), metrics.CPUWaits(d.cpu.Read()),
		metrics.Handshakes(handshake.Shared.Stats()),
	)
}
