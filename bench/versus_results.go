package bench

import (
	"fmt"
	"slices"
)

// metric is one figure of a row of the Versus workload.
type metric struct {
	label, row string
	value      func(*Sample) float64
	better     direction
}

// direction says which values of a metric are better.
type direction float64

const (
	higher direction = 1
	lower  direction = -1
)

func thousands(f func(*Sample) float64) func(*Sample) float64 {
	return func(s *Sample) float64 { return f(s) / 1000 }
}

func cpuPerGB(s *Sample) float64 { return cpu(s) * 1000 / float64(s.Size) }

// metrics are shown in this order.
func metrics() []metric {
	rate, ms50, ms99 := thousands(msgsPerSec), thousands(p50), thousands(p99)
	list := []metric{
		{"Publish 100 B, k/s", smallRow, rate, higher},
		{"Publish 100 B with keys, k/s", keyedRow, rate, higher},
		{"Publish 1 KiB, k/s", largeRow, rate, higher},
		{"Publish 1 KiB, long run, k/s", sustainedRow, rate, higher},
		{"Publish 1 KiB, three nodes, k/s", clusterRow, rate, higher},
		{"Publish 1 KiB, 256 partitions, k/s", partitionsRow, rate, higher},
		{"Publish 1 KiB, 2 ms away, k/s", farPublishRow, rate, higher},
		{"Transactions of 100 x 1 KiB, k/s", transactionsRow, rate, higher},
		{"Backlog 100 B, MB/s", smallBacklogRow, mbPerSec, higher},
		{"Backlog 1 KiB, MB/s", largeBacklogRow, mbPerSec, higher},
		{"Backlog 1 KiB, first read, MB/s", firstReadRow, mbPerSec, higher},
		{"Backlog larger than memory, MB/s", hugeBacklogRow, mbPerSec, higher},
		{"Backlog 100 B, CPU s per GB", smallBacklogRow, cpuPerGB, lower},
		{"Backlog 1 KiB, CPU s per GB", largeBacklogRow, cpuPerGB, lower},
		{"Disk bytes per payload byte", diskRow, value(diskKey), lower},
		{"Single publish p50, ms", singleRow, ms50, lower},
		{"Single publish p99, ms", singleRow, ms99, lower},
	}
	for _, rate := range slices.Sorted(slices.Values(append([]int{2000}, sweepRates...))) {
		label, row := fmt.Sprintf("Delivery at %d,000/s", rate/1000), fmt.Sprint("delivery-", rate)
		list = append(list, metric{label + " p50, ms", row, ms50, lower}, metric{label + " p99, ms", row, ms99, lower})
	}
	return append(list,
		metric{"Delivery 2 ms away p50, ms", farDeliveryRow, ms50, lower},
		metric{"Quiet topic p99, ms", quietRow, thousands(deliverP99), lower},
		metric{"Idle memory, MB", idleRow, value(idleRSSKey), lower})
}

// of returns the samples of the first of the systems that has the metric, or nil.
func (m *metric) of(list []*group, systems ...string) *group {
	for _, system := range systems {
		if g := find(list, Versus, m.row, system, 0); g != nil {
			return g
		}
	}
	return nil
}

func (g *group) unsteady() bool { return g.samples[0].Unsteady }

// versusGoals are the targets of the Versus workload.
func versusGoals() (goals []goal) {
	add := func(what, row, system, other string, f func(*Sample) float64, better direction, bound float64) {
		goals = append(goals, goal{what: fmt.Sprintf("%s%s: %s / %s", row, what, system, other), bound: bound,
			most: better == lower, value: func(m *medians) (float64, bool) {
				return m.of(Versus, row, system, 0, f) / m.of(Versus, row, other, 0, f), !m.bad
			}})
	}
	rate := func(row, system string, bound float64) { add("", row, system, kafkaSystem, msgsPerSec, higher, bound) }
	for _, row := range []string{smallRow, keyedRow} {
		rate(row, batchSystem, 1.6)
		rate(row, mortardName, 1.2)
	}
	rate(largeRow, batchSystem, 1.1)
	rate(clusterRow, batchSystem, 1)
	rate(largeRow, franzSystem, 1)
	add("", transactionsRow, franzSystem, kafkaFlushSystem, msgsPerSec, higher, 1)
	rate(smallBacklogRow, batchSystem, 1.3)
	rate(smallBacklogRow, mortardName, 1)
	rate(largeBacklogRow, batchSystem, 1.1)
	for _, row := range []string{smallBacklogRow, largeBacklogRow} {
		rate(row, franzSystem, 1)
		add(" CPU", row, batchSystem, kafkaSystem, cpu, lower, 1.2)
		add(" CPU", row, franzSystem, kafkaSystem, cpu, lower, 1.7)
		add(" CPU", row, sendfileSystem, kafkaSystem, cpu, lower, 1.2)
	}
	add(" p50", deliveryRow, mortardName, kafkaSystem, p50, lower, 0.8)
	add(" p99", deliveryRow, mortardName, kafkaSystem, p99, lower, 1)
	add("", partitionsRow, mortardName, releaseName, msgsPerSec, higher, 1)
	add(" p50", singleRow, mortardName, releaseName, p50, lower, 1)
	add("", idleRow, mortardName, releaseName, value(idleRSSKey), lower, 1)
	add(" p50", quietRow, mortardName, releaseName, deliverP50, lower, 1)
	add(" p99", quietRow, mortardName, releaseName, deliverP99, lower, 1)
	return append(goals, goal{what: diskRow + ": disk bytes / payload bytes", bound: 1.2, most: true,
		value: func(m *medians) (float64, bool) {
			return m.of(Versus, diskRow, batchSystem, 0, value(diskKey)), !m.bad
		}})
}

var deliverP50 = orZero(func(s *Sample) *Quantiles { return s.DeliverLatency },
	func(q *Quantiles) float64 { return q.P50 })

// cellFunc formats one system's result.
type cellFunc func(*metric, *group) string

// marked is a cellFunc that marks the result of a broker that was not warm.
func marked(format func(spread) string) cellFunc {
	return func(m *metric, g *group) string {
		if g.overloaded() {
			return overloadedText
		}
		if g.unsteady() {
			return format(g.spread(m.value)) + "‡"
		}
		return format(g.spread(m.value))
	}
}

// versusSheet has a row per metric and a column per system, for those that were measured.
func versusSheet(list []*group, systems []*system, heading func(*system) string, cell cellFunc) sheet {
	systems = slices.DeleteFunc(slices.Clone(systems), func(s *system) bool {
		return !slices.ContainsFunc(list, func(g *group) bool { return g.workload == Versus && g.system == s.name })
	})
	s := sheet{title: "Comparison", columns: []string{""}}
	for _, system := range systems {
		s.columns = append(s.columns, heading(system))
	}
	for _, m := range metrics() {
		row, measured := []string{m.label}, false
		for _, system := range systems {
			text := "-"
			if g := m.of(list, system.name); g != nil {
				text, measured = cell(&m, g), true
			}
			row = append(row, text)
		}
		if measured {
			s.rows = append(s.rows, row)
		}
	}
	return s
}

func systemName(s *system) string { return s.name }
