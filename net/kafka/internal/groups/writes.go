package groups

import (
	"sync"
	"sync/atomic"
)

// writes tracks submitted writes, whose outcomes may arrive out of order. It is safe for concurrent use.
type writes struct {
	// failed is set before the channel of a failed write, or of any later one, is closed.
	failed atomic.Bool

	mu   sync.Mutex
	open []*write // from the oldest that has not ended
}

type write struct {
	ended   bool
	settled chan struct{}
}

// begin adds a write. settled is closed once end was called for it and for all earlier ones.
func (ws *writes) begin() (settled <-chan struct{}, end func(error)) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := &write{settled: make(chan struct{})}
	ws.open = append(ws.open, w)
	return w.settled, func(err error) {
		if err != nil {
			ws.failed.Store(true)
		}
		ws.mu.Lock()
		defer ws.mu.Unlock()
		for w.ended = true; len(ws.open) > 0 && ws.open[0].ended; ws.open = ws.open[1:] {
			close(ws.open[0].settled)
		}
	}
}
