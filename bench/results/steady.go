package results

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
)

// SteadyOutcome is the course of a turn in a steady row.
type SteadyOutcome struct {
	Seconds []SteadySecond
	// WorkCounted says that the broker reports its background work.
	WorkCounted bool `json:",omitempty"`
	// ExpiredBytes is the payload that retention had to delete in steady-deletion. DeletedBytes is by how much the
	// broker's files shrank during the turn, without the turn's own messages.
	ExpiredBytes, DeletedBytes int64 `json:",omitempty"`
}

// SteadySecond is one second of a turn. Its times are in microseconds.
type SteadySecond struct {
	// P99 and Max are of the latency until delivery.
	P99, Max float64
	// ProbeFlush is the longest flush of the independent writer, if that ran.
	ProbeFlush float64 `json:",omitempty"`
	// Work is the background work that the brokers reported.
	Work WorkByKind `json:",omitempty"`
}

// SplitSeconds takes the messages to have completed in the order in which they were due, which is nearly so.
func SplitSeconds(latencies []time.Duration, rate float64) (seconds []SteadySecond) {
	for part := range slices.Chunk(latencies, int(rate)) {
		h := load.NewHistogram()
		for _, latency := range part {
			load.Record(h, latency)
		}
		q := QuantilesOf(h)
		seconds = append(seconds, SteadySecond{P99: q.P99, Max: q.Max})
	}
	return seconds
}

// SecondAt returns the second that contains a time since the turn began, or else the first or the last.
func (o *SteadyOutcome) SecondAt(since time.Duration) *SteadySecond {
	return &o.Seconds[min(max(int(since/time.Second), 0), len(o.Seconds)-1)]
}

// AddWork adds background work to the second.
func (s *SteadySecond) AddWork(work WorkByKind) {
	if s.Work == nil {
		s.Work = WorkByKind{}
	}
	for kind, w := range work {
		s.Work.Add(kind, w)
	}
}

// WorstP99 returns the highest p99 of one second.
func (o *SteadyOutcome) WorstP99() (worst float64) {
	for _, s := range o.Seconds {
		worst = max(worst, s.P99)
	}
	return worst
}

// Count returns how often a kind of background work was done.
func (o *SteadyOutcome) Count(kind string) (sum int64) {
	for _, s := range o.Seconds {
		sum += s.Work[kind].Count
	}
	return sum
}

// Work is an amount of one kind of background work.
type Work struct {
	Count int64 `json:",omitempty"`
	// DiskMicros is the time during which the work had an operation in flight.
	DiskMicros int64 `json:",omitempty"`
}

// WorkByKind has background work by the broker's name for it, summed over all nodes and shards.
type WorkByKind map[string]Work

// Add adds work of one kind.
func (w WorkByKind) Add(kind string, more Work) {
	w[kind] = Work{Count: w[kind].Count + more.Count, DiskMicros: w[kind].DiskMicros + more.DiskMicros}
}

// Since returns the kinds that have changed since an earlier reading, and by how much.
func (w WorkByKind) Since(before WorkByKind) WorkByKind {
	done := WorkByKind{}
	for kind, total := range w {
		if earlier := before[kind]; total != earlier {
			done[kind] = Work{Count: total.Count - earlier.Count, DiskMicros: total.DiskMicros - earlier.DiskMicros}
		}
	}
	return done
}
