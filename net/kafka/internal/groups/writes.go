package groups

import (
	"sync"
	"sync/atomic"
)

// writeTracker tracks submitted writes, whose outcomes may arrive out of order. It is safe for concurrent use.
type writeTracker struct {
	// failed is set before the channel of a failed write, or of any later one, is closed.
	failed atomic.Bool

	mu       sync.Mutex
	inFlight []*trackedWrite // in order of submission, starting with the oldest write that has not ended
}

type trackedWrite struct {
	ended         bool
	settledSignal chan struct{}
}

// beginWrite registers a write. The caller must call end with the write's result. settled is closed once this write and
// all earlier ones have ended.
func (ws *writeTracker) beginWrite() (settled <-chan struct{}, end func(error)) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := &trackedWrite{settledSignal: make(chan struct{})}
	ws.inFlight = append(ws.inFlight, w)
	return w.settledSignal, func(err error) {
		if err != nil {
			ws.failed.Store(true)
		}
		ws.mu.Lock()
		defer ws.mu.Unlock()
		for w.ended = true; len(ws.inFlight) > 0 && ws.inFlight[0].ended; ws.inFlight = ws.inFlight[1:] {
			close(ws.inFlight[0].settledSignal)
		}
	}
}
