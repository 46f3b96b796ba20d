package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// workMeter measures the time for which each kind of background work has operations at the disk. The pauses between a
// task's operations do not count.
//
// It reads no clock. The owner calls Step after every completion, so what is in flight at the end of one Step is taken
// to stay so until the next.
type workMeter struct {
	totals      *stat.BackgroundWork
	opsInFlight [stat.WorkLimit]int
}

// begin and end enclose an operation at the disk.
func (m *workMeter) begin(w stat.Work) { m.opsInFlight[w]++ }
func (m *workMeter) end(w stat.Work)   { m.opsInFlight[w]-- }

// count counts one writeback pass, sweep, checkpoint, new segment or removed file.
func (m *workMeter) count(w stat.Work) { m.totals.Add(w) }

// step publishes the work that is in flight at the end of a Step.
func (m *workMeter) step(now time.Duration) {
	var inFlight stat.WorkSet
	for _, w := range stat.Works {
		if m.opsInFlight[w] > 0 {
			inFlight = inFlight.With(w)
		}
	}
	m.totals.Observe(now, inFlight)
}
