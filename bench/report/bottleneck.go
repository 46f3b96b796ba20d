package report

import (
	"cmp"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// saturated is the utilization from which a resource counts as the limit.
const saturated = 0.8

// utilization says how busy each resource was while a system published at full speed.
type utilization struct {
	// disk is the rate of writes as a share of the floor's.
	disk float64
	// cpus is the share of all CPUs that was used, and thread that of one CPU by the server's busiest thread.
	cpus, thread float64
	// server, generator and others are numbers of CPUs.
	server, generator, others float64
	producers                 int
}

// diskRate returns the floor's rate in MB/s: in the same row if possible, since a disk's speed drifts. It returns 0 if
// the run has none.
func diskRate(list []*results.Group, r *rows.Row) float64 {
	if g := cmp.Or(results.Find(list, r.Name, systems.Floor), results.Find(list, rows.LargeRow, systems.Floor)); g != nil {
		return g.Spread(results.MBPerSec).Median
	}
	return 0
}

func utilizationOf(r *rows.Row, g *results.Group, diskRate float64) utilization {
	median := func(f func(*results.Sample) float64) float64 { return g.Spread(f).Median }
	cpus := func(seconds func(*results.CPUSplit) float64) float64 {
		return median(func(s *results.Sample) float64 { return seconds(s.CPU) / s.Seconds })
	}
	return utilization{
		disk:      median(results.Value(host.WrittenKey)) / diskRate,
		cpus:      median(func(s *results.Sample) float64 { return 1 - s.CPU.IdlePercent()/100 }),
		thread:    median(results.Value(host.BusiestKey)),
		server:    cpus(func(c *results.CPUSplit) float64 { return c.BrokerUser + c.BrokerSystem }),
		generator: cpus(func(c *results.CPUSplit) float64 { return c.GeneratorUser + c.GeneratorSystem }),
		others:    cpus(func(c *results.CPUSplit) float64 { return c.Other + c.Stolen }),
		producers: max(1, r.Job.Producers),
	}
}

// limit names the resource that ran out. The floor defines the disk's rate, so for it the others are checked first.
func (u utilization) limit(floor bool) string {
	switch {
	case u.cpus >= saturated && u.others > u.server+u.generator:
		return "other programs"
	case u.disk >= saturated && !floor:
		return "disk"
	case u.cpus >= saturated && u.server >= u.generator, u.thread >= saturated:
		return "server CPU"
	case u.cpus >= saturated, u.generator >= saturated*float64(u.producers):
		return "load generator"
	case floor:
		return "disk"
	default:
		return "nothing saturated"
	}
}
