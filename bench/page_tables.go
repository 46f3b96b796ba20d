package bench

import "slices"

// figure is one value of one case, as the performance page shows it.
type figure struct {
	label             string
	workload, variant string
	size              int
	value             func(*Sample) float64
	better            direction
}

// direction says which values of a figure are better.
type direction float64

const (
	higher direction = 1
	lower  direction = -1
)

func thousands(f func(*Sample) float64) func(*Sample) float64 {
	return func(s *Sample) float64 { return f(s) / 1000 }
}

func cpuPerGB(s *Sample) float64 { return cpu(s) * 1000 / float64(s.Size) }

var (
	machineFigures = []figure{
		{"Flushed 4 KiB write, p50, µs", "disk", "", 4 * kib, p50, lower},
		{"Flushed 1 MiB writes, MB/s", "disk", "", bandwidthBlock, mbPerSec, higher},
		{"Loopback echo, p50, µs", "echo", "", kib, p50, lower},
		{"CPU time lost to pauses during writes, %", "pauses-writing", "", 0, value("percent_of_time"), lower},
		{"Disk limit for three nodes with batches, k/s", "batch-disk-3", "", kib, thousands(msgsPerSec), higher},
		{"Disk limit for three nodes, k/s", sharedDiskName, "", kib, thousands(msgsPerSec), higher},
	}
	throughputFigures = []figure{
		{"100 B, k/s", "publish", "", 100, thousands(msgsPerSec), higher},
		{"1 KiB, k/s", "publish", "", kib, thousands(msgsPerSec), higher},
		{"16 KiB, k/s", "publish", "", 16 * kib, thousands(msgsPerSec), higher},
		{"16 producers, k/s", "producers", "", kib, thousands(msgsPerSec), higher},
		{"End to end, k/s", "end-to-end-max", "1 member", kib, thousands(msgsPerSec), higher},
		{"CPU s per million", "publish", "", kib, cpu, lower},
		{"Peak memory, MB", "publish", "", kib, rss, lower},
	}
	latencyFigures = []figure{
		{"Publish p50, ms", "publish-sync", "", kib, thousands(p50), lower},
		{"Publish p99, ms", "publish-sync", "", kib, thousands(p99), lower},
		{"Delivery p99, ms", "end-to-end", "1 member", kib, thousands(deliverP99), lower},
		{"End-to-end p50, ms", "end-to-end", "1 member", kib, thousands(p50), lower},
		{"End-to-end p99, ms", "end-to-end", "1 member", kib, thousands(p99), lower},
	}
	batchFigures = []figure{
		{"Batched 100 B, k/s", "batch", "", 100, thousands(msgsPerSec), higher},
		{"Batched 1 KiB, k/s", "batch", "", kib, thousands(msgsPerSec), higher},
		{"Text, k/s", "text", "uncompressed", kib, thousands(msgsPerSec), higher},
		{"Text with zstd, k/s", "text", "zstd", kib, thousands(msgsPerSec), higher},
	}
	deliveryFigures = []figure{
		{"Delivered 100 B, k/s", "batch-end-to-end", "", 100, thousands(msgsPerSec), higher},
		{"Delivered 1 KiB, k/s", "batch-end-to-end", "", kib, thousands(msgsPerSec), higher},
		{"Fan-out to 8 groups, k/s", "fan-out", "", kib, thousands(msgsPerSec), higher},
		{"Backlog, MB/s", "backlog", "group", kib, mbPerSec, higher},
		{"Backlog, Go client, MB/s", "backlog", "Go client", kib, mbPerSec, higher},
		{"Quiet topic p99, ms", "quiet-topic", "", kib, thousands(p99), lower},
	}
	readerFigures = []figure{
		{"sendfile, MB/s", "backlog", "sendfile", kib, mbPerSec, higher},
		{"sendfile, CPU s per GB", "backlog", "sendfile", kib, cpuPerGB, lower},
		{"Buffered, MB/s", "backlog", "buffered", kib, mbPerSec, higher},
		{"Buffered, CPU s per GB", "backlog", "buffered", kib, cpuPerGB, lower},
	}
	clusterFigures = []figure{
		{"Replicated batches, k/s", "batch-cluster", "", kib, thousands(msgsPerSec), higher},
		{"Replicated 100 B, k/s", "cluster", "pipelined", 100, thousands(msgsPerSec), higher},
		{"Replicated 1 KiB, k/s", "cluster", "pipelined", kib, thousands(msgsPerSec), higher},
		{"Replicated 16 KiB, k/s", "cluster", "pipelined", 16 * kib, thousands(msgsPerSec), higher},
		{"Replicated publish p50, ms", "cluster", "one outstanding", kib, thousands(p50), lower},
		{"Replicated publish p99, ms", "cluster", "one outstanding", kib, thousands(p99), lower},
	}
)

// measured returns the groups that have the figure, one per system.
func (f *figure) measured(list []*group) []*group {
	return slices.DeleteFunc(slices.Clone(list), func(g *group) bool {
		return g.workload != f.workload || g.variant != f.variant || g.size != f.size || g.spread(f.value).high == 0
	})
}

// label names a group's system, with a dagger if it responds before it flushes.
func (g *group) label() string {
	if !g.samples[0].Durable && !isMortard(g.system) {
		return g.system + "†"
	}
	return g.system
}

// figureSheet has a row per system and a column per figure that was measured.
func figureSheet(list []*group, figures []figure) sheet {
	figures = slices.DeleteFunc(slices.Clone(figures), func(f figure) bool { return len(f.measured(list)) == 0 })
	s := sheet{columns: []string{"System"}}
	for i, f := range figures {
		s.columns = append(s.columns, f.label)
		for _, g := range f.measured(list) {
			at := slices.IndexFunc(s.rows, func(row []string) bool { return row[0] == g.label() })
			if at < 0 {
				at = len(s.rows)
				s.rows = append(s.rows, append([]string{g.label()}, slices.Repeat([]string{"-"}, len(figures))...))
			}
			s.rows[at][i+1] = g.spread(f.value).String()
		}
	}
	return s
}

// machineSheet has a row per limit of the machine.
func machineSheet(list []*group) sheet {
	s := sheet{columns: []string{"Measurement", "Result"}}
	for _, f := range machineFigures {
		for _, g := range f.measured(list) {
			s.rows = append(s.rows, []string{f.label, g.spread(f.value).String()})
		}
	}
	return s
}

// lossSheet has every figure in which some peer's median is better than mortard's.
func lossSheet(list []*group) sheet {
	s := sheet{columns: []string{"Measurement", "mortard", "Best durable broker, if ahead", "Best other broker, if ahead"}}
	for _, f := range slices.Concat(throughputFigures, latencyFigures, clusterFigures, batchFigures, deliveryFigures) {
		all := f.measured(list)
		own := slices.IndexFunc(all, func(g *group) bool { return isMortard(g.system) })
		if own < 0 {
			continue
		}
		ours := all[own].spread(f.value).median
		ahead := func(durable bool) string {
			cell, best := "-", ours
			for _, g := range all {
				if v := g.spread(f.value).median; !isMortard(g.system) && g.samples[0].Durable == durable && (v-best)*float64(f.better) > 0 {
					cell, best = g.label()+": "+num(v), v
				}
			}
			return cell
		}
		if durable, other := ahead(true), ahead(false); durable != "-" || other != "-" {
			s.rows = append(s.rows, []string{f.label, num(ours), durable, other})
		}
	}
	return s
}

// measuredGoals has those of the goals that were measured.
func measuredGoals(list []*group, goals []goal) sheet {
	s := sheet{columns: goalColumns}
	for _, g := range goals {
		if v, ok := g.spread(list); ok {
			s.rows = append(s.rows, g.row(v))
		}
	}
	return s
}

// missedSheet has the general goals that were measured and missed.
func missedSheet(list []*group) sheet {
	s := sheet{columns: []string{"Missed goal", "Measured", "Target"}}
	for _, g := range generalGoals(list) {
		if v, ok := g.spread(list); ok && !g.met(v.median) {
			s.rows = append(s.rows, g.row(v)[:len(s.columns)])
		}
	}
	return s
}
