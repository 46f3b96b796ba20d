package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	steadyNote = "The load is 1,000 messages/s of 1 KiB, and latency ends at delivery.\n" +
		"Worst second is the highest p99 of one second.\n" +
		"The ratios are to 4 partitions, with the same system and nodes in the same run.\n"
	backgroundNote = "CPU time and rounds are per message. A round is one flush of a journal. " +
		"All figures are sums over the nodes.\n" +
		"A dash means that the broker does not report the figure.\n"
	probeText = "flush probe"
)

// steadyLine is the result of one system in one steady row.
type steadyLine struct {
	latencyLine
	// turn is the one with the worst second. It is plotted, and its work is counted.
	turn *results.Sample
	// few is the system's latency with four partitions on as many nodes. It is empty if the run lacks that row.
	few benchreport.Latency
}

// steadyLines returns the results of one run's steady rows. Those of a system on as many nodes stand together.
func steadyLines(list []*results.Group) (lines []steadyLine) {
	eachResult(list, func(r *rows.Row, g *results.Group) {
		l := steadyLine{latencyLine: pooledLatency(g, wholeLatency)}
		l.row, l.Load, l.System = r, r.Title, r.TitleOf(g.System)
		l.turn = slices.MaxFunc(g.Samples, func(a, b *results.Sample) int {
			return cmp.Compare(a.Steady.WorstP99(), b.Steady.WorstP99())
		})
		if few := results.Find(list, rows.SteadyRowName(r.Nodes, rows.FewPartitions), g.System); few != nil && few != g {
			l.few = pooledLatency(few, wholeLatency).Latency
		}
		lines = append(lines, l)
	})
	sortSteadyLines(lines)
	return lines
}

func sortSteadyLines(lines []steadyLine) {
	systemOrder, rowOrder := systems.Names(), rows.Names()
	slices.SortStableFunc(lines, func(a, b steadyLine) int {
		return cmp.Or(a.row.Nodes-b.row.Nodes,
			slices.Index(systemOrder, a.system)-slices.Index(systemOrder, b.system),
			slices.Index(rowOrder, a.row.Name)-slices.Index(rowOrder, b.row.Name))
	})
}

// setup names the system with its number of nodes.
func (l *steadyLine) setup() string {
	if l.row.Nodes > 1 {
		return fmt.Sprintf("%s, %d nodes", l.System, l.row.Nodes)
	}
	return l.System
}

// partitions describes the row without its number of nodes.
func (l *steadyLine) partitions() string {
	return strings.TrimSuffix(l.Load, fmt.Sprintf(", %d nodes", l.row.Nodes))
}

func (l *steadyLine) probed() bool {
	return slices.ContainsFunc(l.turn.Steady.Seconds, func(s results.SteadySecond) bool { return s.ProbeFlush > 0 })
}

func steadyTable(lines []steadyLine) benchreport.Table {
	t := benchreport.Table{Title: "Steady load, latency in ms", Columns: []string{"System", "Load",
		"p50", "p99", "p99.9", "Max", "Worst second", "p99 ratio", "p99.9 ratio", ""}}
	var latencies []latencyLine
	for _, l := range lines {
		cells := []string{l.setup(), l.partitions()}
		for _, micros := range []float64{l.At(50), l.At(99), l.At(99.9), l.Max, l.turn.Steady.WorstP99()} {
			cells = append(cells, benchreport.Number(micros/1e3))
		}
		for _, percentile := range []float64{99, 99.9} {
			cells = append(cells, benchreport.Number(l.At(percentile)/l.few.At(percentile)))
		}
		remark := l.remark()
		if l.probed() {
			remark = strings.TrimPrefix(remark+", "+probeText, ", ")
		}
		t.Rows, latencies = append(t.Rows, append(cells, remark)), append(latencies, l.latencyLine)
	}
	t.Note = steadyNote + remarkNotes(latencies)
	return t
}

// backgroundTable has the cost of each line, and the background work that it crossed.
func backgroundTable(lines []steadyLine) benchreport.Table {
	t := benchreport.Table{Title: "Steady load, cost and background work", Note: backgroundNote,
		Columns: []string{"System", "Load", "CPU µs", "Rounds"}}
	for _, kind := range workKinds {
		t.Columns = append(t.Columns, kind.title)
	}
	for _, l := range lines {
		outcome := l.turn.Steady
		cells := []string{l.setup(), l.partitions(), benchreport.Number(results.CPU(l.turn)),
			benchreport.Number(l.turn.PerMessage[host.RoundsName])}
		for _, kind := range workKinds {
			count := "-"
			if outcome.WorkCounted {
				count = benchreport.Count(float64(outcome.Count(kind.name)))
			}
			cells = append(cells, count)
		}
		t.Rows = append(t.Rows, cells)
		if outcome.WorkCounted && outcome.Count(stat.WorkSweep.String()) == 0 {
			t.Note += fmt.Sprintf("%s with %s completed no sweep; use a longer --duration.\n", l.setup(), l.partitions())
		}
		if l.row.Steady == rows.SteadyDeletion {
			t.Note += fmt.Sprintf("%s deleted %s MB by retention during its turn.\n", l.System,
				benchreport.Count(float64(outcome.DeletedBytes)/1e6))
		}
	}
	return t
}

// steadyCharts returns a chart for each system and number of nodes, with a panel for each row. The lines are sorted.
func steadyCharts(lines []steadyLine) (charts []benchreport.Chart) {
	var panels []benchreport.Timeline
	for i, l := range lines {
		panels = append(panels, l.timeline())
		if i+1 == len(lines) || lines[i+1].setup() != l.setup() {
			file := rows.SteadyRowName(l.row.Nodes, l.system) + ".svg"
			charts = append(charts, benchreport.TimelineChart(file, l.setup()+": delivery p99 of each second", panels))
			panels = nil
		}
	}
	return charts
}

func (l *steadyLine) timeline() benchreport.Timeline {
	outcome := l.turn.Steady
	t := benchreport.Timeline{Title: l.partitions()}
	for _, s := range outcome.Seconds {
		t.P99, t.Max, t.Probe = append(t.P99, s.P99), append(t.Max, s.Max), append(t.Probe, s.ProbeFlush)
	}
	if !outcome.WorkCounted {
		return t
	}
	for _, kind := range workKinds {
		lane := benchreport.Lane{Title: kind.title}
		for _, s := range outcome.Seconds {
			lane.AtDisk = append(lane.AtDisk, float64(s.Work[kind.name].DiskMicros))
		}
		t.Lanes = append(t.Lanes, lane)
	}
	return t
}

// workKinds are the broker's names for its background work, with their titles in reports.
var workKinds = []struct{ name, title string }{
	{"writeback", "Writeback"},
	{"sweep", "Sweeps"},
	{"checkpoint", "Checkpoints"},
	{"segment_roll", "Segment rolls"},
	{"removal", "Removals"},
}
