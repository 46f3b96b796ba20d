package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// latencyFile takes the longest time that an idle processor may take to wake, in microseconds, for as long as it is open
	// (Linux's Documentation/power/pm_qos_interface.rst). At 0 idle processors don't sleep, they poll.
	latencyFile = "/dev/cpu_dma_latency"

	latencyEvery = 100 * time.Millisecond
	// busySwitches are the waits of the process's threads in latencyEvery from which on it counts as busy: a thousand in a
	// second. Every message that comes alone takes several, an idle broker and a cluster's heartbeats a few dozen.
	busySwitches = 100
	// quietTicks without that many, and idle processors may sleep as they like again.
	quietTicks = 10
)

// latencyKeeper has idle processors wake quickly while the broker is busy: a message that comes alone waits for several
// threads in turn, each of which may sit on a processor that sleeps. Nothing is asked for while the broker is idle, since it
// costs power, and on a virtual machine a share of its host.
type latencyKeeper struct {
	open     func() (io.WriteCloser, error)
	micros   int32
	log      *slog.Logger
	held     io.Closer // nil while nothing is asked for
	switches int64
	quiet    int
}

// LimitWakeLatency keeps idle processors from deep sleep while the broker is busy, until ctx ends. If the system
// refuses that, it logs a warning.
func LimitWakeLatency(ctx context.Context, micros int64, log *slog.Logger) {
	if micros == config.SystemLatency {
		return
	}
	k := &latencyKeeper{open: openLatency, micros: int32(micros), log: log}
	if err := k.hold(); err != nil {
		log.Warn("cpu_latency_us has no effect; see docs/reference/host.md#cpu-wake-up-latency for the access that it needs",
			logevent.BrokerCPULatencyFailed.Attr(), "error", err)
		return
	}
	go k.run(ctx)
}

func openLatency() (io.WriteCloser, error) { return os.OpenFile(latencyFile, os.O_WRONLY, 0) }

func (k *latencyKeeper) run(ctx context.Context) {
	t := time.NewTicker(latencyEvery)
	defer t.Stop()
	defer k.release()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		var u unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err == nil {
			k.tick(u.Nvcsw)
		}
	}
}

// tick gets how often the process's threads have waited since its start.
func (k *latencyKeeper) tick(switches int64) {
	busy := switches-k.switches >= busySwitches
	k.switches = switches
	switch {
	case !busy:
		k.quiet++
		if k.quiet == quietTicks {
			k.release()
		}
	case k.held == nil:
		if err := k.hold(); err != nil {
			k.log.Warn("cannot apply cpu_latency_us; idle CPUs may enter deep sleep", logevent.BrokerCPULatencyFailed.Attr(), "error", err)
		}
		fallthrough
	default:
		k.quiet = 0
	}
}

func (k *latencyKeeper) hold() error {
	f, err := k.open()
	if err != nil {
		return err
	}
	if _, err := f.Write(binary.NativeEndian.AppendUint32(nil, uint32(k.micros))); err != nil {
		return errors.Join(fmt.Errorf("asking for %d us: %w", k.micros, err), f.Close())
	}
	k.held = f
	return nil
}

func (k *latencyKeeper) release() {
	if k.held != nil {
		_ = k.held.Close() // which is what takes the request back, whatever it returns
		k.held = nil
	}
}
