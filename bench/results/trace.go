package results

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
)

// slowLatency is the least latency of a slow message.
const slowLatency = 50 * time.Millisecond

// Trace says what else happened in a turn, for finding the cause of a high p99.
type Trace struct {
	// Began is when the first message was due. The slowest message was due SlowestAt later, and the slow ones between
	// SlowFrom and SlowUntil.
	Began                          time.Time
	SlowestAt, SlowFrom, SlowUntil time.Duration
	SlowMessages                   int
	// The journal's longest flush took more than LongestFlushAboveSeconds.
	MeanFlushSeconds, LongestFlushAboveSeconds float64
	NewJournalFiles                            int
	// The slowest publish request spent more than LongestPublishAboveSeconds in the broker.
	MeanPublishSeconds, LongestPublishAboveSeconds float64
	// Writer is the longest flush of the independent writer.
	Writer machine.WriterFlush
}

// locateSlowMessages takes the messages to have completed in the order in which they were due, which is nearly so.
func (t *Trace) locateSlowMessages(res load.Result, rate float64) {
	due := func(n int) time.Duration { return time.Duration(float64(n) / rate * float64(time.Second)) }
	t.Began = res.Began
	t.SlowestAt = due(slices.Index(res.Timeline, slices.Max(res.Timeline)))
	for n, latency := range res.Timeline {
		if latency < slowLatency {
			continue
		}
		if t.SlowMessages == 0 {
			t.SlowFrom = due(n)
		}
		t.SlowUntil = due(n)
		t.SlowMessages++
	}
}
