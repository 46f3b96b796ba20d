package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	faultNote = "The baseline is the p99 of adjacent turns without faults, and the ratio is the p99 divided by it.\n" +
		"Stalls of 150 ms come every second, and those of 15 ms every 200 ms. The other rows have 500 messages/s.\n" +
		"Longest is the longest wait of any message. A p99 needs 1,000 messages.\n"
)

// faultLine is the delivery latency of one system in a fault row, over all its turns.
type faultLine struct {
	latencyLine
	baseline latencyLine
	// confirmed counts faults, and the others count turns.
	confirmed, leaderChanges, baselineLeaderChanges int
}

// splitFaults divides results into those of the fault rows, and the others.
func splitFaults(list []*results.Group) (faults, others []*results.Group) {
	for _, g := range list {
		if g.Samples[0].Fault != nil {
			faults = append(faults, g)
		} else {
			others = append(others, g)
		}
	}
	return faults, others
}

func faultLines(list []*results.Group) (lines []faultLine) {
	eachResult(list, func(r *rows.Row, g *results.Group) {
		l := faultLine{latencyLine: pooledLatency(g, wholeLatency)}
		l.row = r
		var baselines results.Group
		for _, s := range g.Samples {
			baselines.Samples = append(baselines.Samples, s.Fault.Baseline)
			l.confirmed += s.Fault.Confirmed
			if s.Fault.LeaderChanged {
				l.leaderChanges++
			}
			if s.Fault.Baseline.Fault.LeaderChanged {
				l.baselineLeaderChanges++
			}
		}
		l.baseline = pooledLatency(&baselines, wholeLatency)
		l.baseline.row, l.baseline.system = r, g.System
		lines = append(lines, l)
	})
	return lines
}

// decisiveMicros returns the figure by which systems are ranked: the p99, or the longest wait for a single fault.
func (l *faultLine) decisiveMicros() float64 {
	if l.row.Fault.Repeats() {
		return l.At(99)
	}
	return l.Max
}

// losesTo reports whether the line is MortarMQ's, and one of some other systems did better in its row.
func (l *faultLine) losesTo(all []faultLine, others ...string) bool {
	return systems.Named(l.system).Broker.Name == systems.Mortard && slices.ContainsFunc(all, func(other faultLine) bool {
		return other.row == l.row && slices.Contains(others, other.system) && other.decisiveMicros() > 0 &&
			l.decisiveMicros() > leastDifference*other.decisiveMicros()
	})
}

func (l *faultLine) remarks(all []faultLine) string {
	var remarks []string
	addIf := func(applies bool, remark string) {
		if applies {
			remarks = append(remarks, remark)
		}
	}
	addIf(l.losesTo(all, systems.Kafka, systems.KafkaFlush), "worse than Kafka")
	addIf(l.losesTo(all, systems.OnBase[l.system]), "worse than the base")
	addIf(l.leaderChanges > 0, fmt.Sprintf("new leader in %d of %d", l.leaderChanges, l.turns))
	addIf(l.baselineLeaderChanges > 0, "new leader in a baseline")
	addIf(l.confirmed == 0, "no write waited")
	addIf(l.remark() != "", l.remark())
	addIf(l.baseline.Overloaded, results.OverloadedText+" baseline")
	addIf(l.baseline.paused() || l.baseline.noisy(), noisyText+" baseline")
	return strings.Join(remarks, ", ")
}

func faultTable(lines []faultLine) benchreport.Table {
	t := benchreport.Table{Title: "Delivery in ms, with a fault on one of three nodes",
		Columns: []string{"Fault", "System", "Baseline", "p99", "Ratio", "Longest", ""}}
	var latencies []latencyLine
	for _, l := range lines {
		baseline, faulty := l.baseline.At(99), l.At(99)
		t.Rows = append(t.Rows, []string{l.row.Title, l.row.TitleOf(l.system), benchreport.Number(baseline / 1e3),
			benchreport.Number(faulty / 1e3), benchreport.Number(faulty / baseline), benchreport.Number(l.Max / 1e3),
			l.remarks(lines)})
		latencies = append(latencies, l.latencyLine)
	}
	t.Note = faultNote + remarkNotes(latencies)
	return t
}

// faultSections returns the section that the fault rows fill, if the run has any of them.
func faultSections(env *results.Environment, list []*results.Group) []pageSection {
	lines := faultLines(list)
	if len(lines) == 0 {
		return nil
	}
	var short error
	for _, l := range lines {
		short = cmp.Or(short, requireExtent([]latencyLine{l.baseline}, l.row.DefaultRounds, rows.P99Messages))
	}
	table := faultTable(lines)
	text := table.Markdown() + "\nTimes are in ms. " + table.Note + "\n" + machineSection(env)
	return []pageSection{{name: "faults", text: text, refusal: short}}
}
