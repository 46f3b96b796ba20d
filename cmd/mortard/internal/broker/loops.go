package broker

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// loopHealth watches the loops that clients need. A stalled one makes the broker unhealthy, and a cluster node unfit to
// lead. Nothing that it calls waits for a loop.
type loopHealth struct {
	stalled atomic.Pointer[[]string] // names
	stalls  atomic.Uint64
}

// watch checks the loops of s until ctx ends. It tells a cluster node of stalled loops and lost ports.
func (h *loopHealth) watch(ctx context.Context, s *source, log *slog.Logger) {
	var watcher loopwatch.Watcher
	sidelined := false
	tick := time.NewTicker(loopwatch.CheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		stalled, recovered := watcher.Check(s.runningLoops())
		names := watcher.Stalled()
		h.stalled.Store(&names)
		h.stalls.Add(uint64(len(stalled)))
		if len(stalled)+len(recovered) > 0 {
			go logLoops(log, stalled, recovered) // the log may be what blocks the loop
		}
		n, srv := s.clusterNode(), s.client.Load()
		if n == nil || srv == nil {
			continue
		}
		n.SetLoopStalled(len(names) > 0)
		n.SetPortLost(len(s.lostPorts()) > 0)
		was := sidelined
		if sidelined = n.Sidelined(); sidelined && !was {
			go srv.DisconnectAll()
		}
	}
}

func logLoops(log *slog.Logger, stalled, recovered []loopwatch.Loop) {
	for _, l := range stalled {
		log.Error("a loop makes no progress", logevent.LoopStalled.Attr(), "loop", l.Name,
			"for", loopwatch.StallAfter, "stacks", l.Stacks())
	}
	for _, l := range recovered {
		log.Info("a stalled loop runs again", logevent.LoopRecovered.Attr(), "loop", l.Name)
	}
}

func (s *source) runningLoops() (loops []loopwatch.Loop) {
	if b := s.currentBackend(); b != nil {
		loops = b.Loops()
	}
	if srv := s.client.Load(); srv != nil {
		loops = append(loops, srv.Loops()...)
	}
	if srv := s.kafka.Load(); srv != nil {
		loops = append(loops, srv.Loops()...)
	}
	return loops
}

func (h *loopHealth) names() []string {
	if names := h.stalled.Load(); names != nil {
		return *names
	}
	return nil
}
