// Package results holds the figures of each turn, groups them by row and system, and saves them as JSON lines.
package results

import (
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
)

// Sample is the result of one turn: one system in one row and one round. Times are seconds, latencies microseconds.
type Sample struct {
	// Row and System name what was measured.
	Row, System string
	// Durable says that a publish is answered when it was flushed to disk, on a majority of the nodes.
	Durable bool
	Size    int // bytes
	Round   int
	// Failure says why a side of a cell was not measured. Such a sample has no figures.
	Failure string `json:",omitempty"`
	// Rate is the fixed rate in messages per second, if the row has one.
	Rate          float64 `json:",omitempty"`
	WarmupSeconds float64 `json:",omitempty"`
	// Unsteady says that a warm-up ended before the broker had stopped getting faster.
	Unsteady bool `json:",omitempty"`
	// Overloaded says that a fixed rate was too high: a queue grew, or no CPU time was left.
	Overloaded bool `json:",omitempty"`
	// BusyDisk says that a latency turn began before the disk was quiet.
	BusyDisk bool `json:",omitempty"`
	// Pauses are those of the machine during a turn at a fixed rate.
	Pauses *machine.Pauses `json:",omitempty"`
	// Trace is set in the turns of the traced row.
	Trace *Trace `json:",omitempty"`
	// Steady is set in the turns of the steady rows.
	Steady *SteadyOutcome `json:",omitempty"`
	// Fault is set in the turns of a row with a fault.
	Fault *FaultOutcome `json:",omitempty"`

	Messages   uint64  `json:",omitempty"`
	Seconds    float64 `json:",omitempty"`
	MsgsPerSec float64 `json:",omitempty"`
	MBPerSec   float64 `json:",omitempty"` // of values, 10^6 bytes

	Latency        *Quantiles `json:",omitempty"`
	PublishLatency *Quantiles `json:",omitempty"`

	// CPUSecondsPerMillion is the servers' CPU time per million messages.
	CPUSecondsPerMillion float64 `json:",omitempty"`
	PeakRSSBytes         int64   `json:",omitempty"`
	// ThreadSecondsPerMillion is the CPU time per million messages of the servers' busiest thread.
	ThreadSecondsPerMillion float64 `json:",omitempty"`
	// Shards is the number of shards of each mortard.
	Shards int `json:",omitempty"`

	CPU *CPUSplit `json:",omitempty"`
	// PerMessage are the broker's own counters during the measurement, per message.
	PerMessage map[string]float64 `json:",omitempty"`
	// Values has the figures that only some rows have.
	Values map[string]float64 `json:",omitempty"`
}

// CPUSplit says where the machine's CPU time went during a measurement, in seconds.
type CPUSplit struct {
	BrokerUser, BrokerSystem       float64
	GeneratorUser, GeneratorSystem float64
	// Other is what no process of ours was charged with: the kernel's own threads, interrupts, other programs.
	Other float64
	// Idle is what nobody used, waiting for the disk included. Stolen is what the host gave to others (proc(5), steal).
	Idle, Stolen float64
}

// IdlePercent returns the share of the time that nobody used.
func (c *CPUSplit) IdlePercent() float64 { return 100 * c.Idle / c.Sum() }

// Sum returns all the time, and never 0.
func (c *CPUSplit) Sum() float64 {
	return max(c.BrokerUser+c.BrokerSystem+c.GeneratorUser+c.GeneratorSystem+c.Other+c.Idle+c.Stolen, 1e-9)
}

// FaultOutcome says what happened in a turn of a fault row.
type FaultOutcome struct {
	// Count is the number of faults, and Seconds their total length. That of a stop or a kill ends at the exit.
	Count   int
	Seconds float64
	// Confirmed counts the faults at whose end a write was waiting, or the process was paused or had exited.
	Confirmed     int
	LeaderChanged bool `json:",omitempty"`
	// Baseline is the adjacent turn without faults. Its own outcome has only LeaderChanged.
	Baseline *Sample `json:",omitempty"`
}

// SetResult takes the rates and latencies of a job.
func (s *Sample) SetResult(res load.Result) {
	s.MsgsPerSec, s.Overloaded = float64(res.Messages)/res.Elapsed.Seconds(), res.Overloaded
	s.MBPerSec = s.MsgsPerSec * float64(s.Size) / 1e6
	s.Latency, s.PublishLatency = PoolableQuantiles(res.Latency), PoolableQuantiles(res.PublishLatency)
	if s.Trace != nil {
		s.Trace.locateSlowMessages(res, s.Rate)
	}
}
