package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// In one of timerRuns runs most messages are delayed, and the nodes treat a few of them like millions (engine.Options.TinyTimers). Groups
// then keep them in spans, and retention copies those of the aging topic to the timer store. The usual checks apply: no message comes
// early, none comes again after its ACK, and every group gets all.
const timerRuns = 5

const (
	timerSpans  = "delayed messages in spans"
	timerStored = "delayed messages in the timer store"
)

// denseDelay is delayOf in such runs. Neighbours often have the same delay, so that they can share a batch.
func denseDelay(id [2]uint64) time.Duration {
	return time.Duration((id[0]*5+id[1]/3*7)%11/2) * 900 * time.Millisecond
}

// lookAtTimers notes whether a leader has spans or stored messages.
func (w *world) lookAtTimers(s *coord.Stats) {
	for i := range s.Topics {
		if s.Topics[i].TimerSpans > 0 {
			w.count(timerSpans)
		}
		if s.Topics[i].TimerStored > 0 {
			w.count(timerStored)
		}
	}
}
