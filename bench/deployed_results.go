package bench

import (
	"fmt"
	"slices"
	"strings"
)

const overloadedText = "overloaded"

// overloaded reports whether at least half of the rounds were, so that the median may be such a round's.
func (g *group) overloaded() bool {
	n := 0
	for _, s := range g.samples {
		if s.Overloaded {
			n++
		}
	}
	return 2*n >= len(g.samples)
}

// pairing is a metric of two systems that differ in one respect.
type pairing struct {
	metric
	system, other string
	// target, if set, bounds the ratio of system to other.
	target float64
}

func (p *pairing) sides(list []*group) (a, b *group) {
	return p.of(list, p.system), p.of(list, p.other)
}

// fixedShape is a load at a fixed rate that both MortarMQ and Kafka get.
type fixedShape struct{ label, row, ours, kafka string }

var fixedShapes = []fixedShape{
	{"Publish at 5,000/s", steadyRow, mortardName, kafkaSystem},
	{"TLS at 5,000/s", steadyRow, tlsSystem, kafkaTLSSystem},
	{"1,000 publishers at 5,000/s", publishersRow, mortardName, kafkaSystem},
	{"1,000 partitions at 2,000/s", widePartitionsRow, mortardName, kafkaSystem},
	{"50 groups at 100/s", groupsRow, mortardName, kafkaSystem},
	{"500/s beside 100 MB/s", neighborRow, mortardName, kafkaSystem},
	{"Java with lz4 at 20,000/s", steadyJavaRow, javaSystem, kafkaJavaSystem},
}

func (f fixedShape) pairings() []pairing {
	list := []pairing{
		{metric{f.label + ": p50, ms", f.row, thousands(p50), lower}, f.ours, f.kafka, 0},
		{metric{f.label + ": p99, ms", f.row, thousands(p99), lower}, f.ours, f.kafka, 0},
	}
	if f.row != neighborRow {
		list = append(list, pairing{metric{f.label + ": CPU µs", f.row, cpu, lower}, f.ours, f.kafka, 0})
	}
	return list
}

func rateOf(label, row string) metric {
	return metric{label + ", k/s", row, thousands(msgsPerSec), higher}
}

func kafkaPairings() (list []pairing) {
	for _, f := range fixedShapes {
		list = append(list, f.pairings()...)
	}
	return append(list, pairing{rateOf("Java with lz4 at full speed", lz4Row), javaSystem, kafkaJavaSystem, 0},
		pairing{rateOf("Java with zstd at full speed", zstdRow), javaSystem, kafkaJavaSystem, 0})
}

var (
	tlsPairings = []pairing{
		{metric{"Publish at 5,000/s: CPU µs", steadyRow, cpu, lower}, tlsSystem, mortardName, 1.1},
		{metric{"1,000 publishers at 5,000/s: CPU µs", publishersRow, cpu, lower}, tlsSystem, mortardName, 1.45},
		{metric{"1,000 waiting publishers: CPU µs", waitingRow, cpu, lower}, tlsSystem, mortardName, 1.45},
		{metric{"Single publish, three nodes: p50, ms", clusterSingleRow, thousands(p50), lower},
			peerTLSSystem, mortardName, 1.1},
	}
	followerPairings = []pairing{
		{metric{"RunBatch 100 B, MB/s", smallClusterBacklogRow, mbPerSec, higher}, batchSystem, leaderBatchSystem, 0.9},
		{metric{"RunBatch 1 KiB, MB/s", largeClusterBacklogRow, mbPerSec, higher}, batchSystem, leaderBatchSystem, 0.9},
		{metric{"Run 100 B, MB/s", smallClusterBacklogRow, mbPerSec, higher}, mortardName, leaderSystem, 0.9},
		{metric{"Run 1 KiB, MB/s", largeClusterBacklogRow, mbPerSec, higher}, mortardName, leaderSystem, 0.9},
	}
	modelPairings = []pairing{
		{rateOf("Eight waiting publishers", modelWaitingRow), eightShardsSystem, oneShardSystem, 1},
		{metric{"Publish at 2,500/s: p50, ms", modelSteadyRow, thousands(p50), lower},
			eightShardsSystem, oneShardSystem, 0},
		{metric{"Publish at 2,500/s: p99, ms", modelSteadyRow, thousands(p99), lower},
			eightShardsSystem, oneShardSystem, 1},
	}
	releasePairings = []pairing{
		{rateOf("Java with lz4", lz4Row), javaSystem, releaseJavaSystem, 1.3},
		{rateOf("Java with zstd", zstdRow), javaSystem, releaseJavaSystem, 1.3},
		{metric{"Java with lz4: CPU µs", lz4Row, cpu, lower}, javaSystem, releaseJavaSystem, 0},
		{metric{"Java with zstd: CPU µs", zstdRow, cpu, lower}, javaSystem, releaseJavaSystem, 0},
		{metric{"50 groups at 100/s: CPU µs", groupsRow, cpu, lower}, mortardName, releaseName, 0.8},
		{metric{"50 groups at 500/s: CPU µs", busyGroupsRow, cpu, lower}, mortardName, releaseName, 0.8},
	}
)

// deployedGoals are the targets of the pairings. Their names say which side was overloaded.
func deployedGoals(list []*group) (goals []goal) {
	for _, p := range slices.Concat(modelPairings, tlsPairings, releasePairings, followerPairings) {
		if p.target == 0 {
			continue
		}
		side := func(system string) string {
			if g := p.of(list, system); g != nil && g.overloaded() {
				return system + " (" + overloadedText + ")"
			}
			return system
		}
		what := p.row
		if _, figure, ok := strings.Cut(p.label, ": "); ok {
			what += " " + strings.TrimSuffix(strings.Fields(figure)[0], ",")
		}
		goals = append(goals, goal{what: fmt.Sprintf("%s: %s / %s", what, side(p.system), side(p.other)),
			bound: p.target, most: p.better == lower, value: func(m *medians) (float64, bool) {
				return m.of(Versus, p.row, p.system, 0, p.value) / m.of(Versus, p.row, p.other, 0, p.value), !m.bad
			}})
	}
	return goals
}

// pairSheet has a row for each pairing of which both sides were measured.
func pairSheet(list []*group, title, system, other string, pairings []pairing) sheet {
	s := sheet{title: title, columns: []string{"", system, other, "Ratio"}}
	for _, p := range pairings {
		if a, b := p.sides(list); a != nil && b != nil {
			s.rows = append(s.rows, []string{p.label, p.cell(a), p.cell(b), p.verdict(a, b)})
		}
	}
	return s
}

// franzOf returns the samples of franz-go on MortarMQ that correspond to a pairing with Kafka, or nil.
func (p *pairing) franzOf(list []*group) *group {
	if p.other != kafkaSystem {
		return nil
	}
	return p.of(list, franzSystem)
}

func deployedSheet(list []*group) sheet {
	s := sheet{title: "Deployed shapes", columns: []string{"", "MortarMQ", "Kafka†", "Ratio", "MortarMQ, franz-go"}}
	for _, p := range kafkaPairings() {
		if ours, kafka := p.sides(list); ours != nil {
			s.rows = append(s.rows,
				[]string{p.label, p.cell(ours), p.cell(kafka), p.verdict(ours, kafka), p.cell(p.franzOf(list))})
		}
	}
	return s
}

// deployedSummary has the medians of the fixed shapes, a line for each.
func deployedSummary(list []*group) sheet {
	s := sheet{title: "Deployed shapes: p50 ms / p99 ms / broker CPU µs per message",
		columns: []string{"", mortardName, kafkaSystem}}
	for _, f := range fixedShapes {
		cell := func(system string) string {
			g := find(list, Versus, f.row, system, 0)
			if g == nil {
				return "-"
			} else if g.overloaded() {
				return overloadedText
			}
			var figures []string
			for _, p := range f.pairings() {
				figures = append(figures, num(g.spread(p.value).median))
			}
			return strings.Join(figures, " / ")
		}
		if ours, kafka := cell(f.ours), cell(f.kafka); ours != "-" || kafka != "-" {
			s.rows = append(s.rows, []string{f.label, ours, kafka})
		}
	}
	return s
}

func tlsSheet(list []*group) sheet {
	return pairSheet(list, "Cost of TLS", "TLS", "Plain", tlsPairings)
}

func followerSheet(list []*group) sheet {
	return pairSheet(list, "Backlogs on three nodes", "Default", "Leader only", followerPairings)
}

func modelSheet(list []*group) sheet {
	return pairSheet(list, "Shards on a modelled device", "Eight shards (model)", "One shard (model)", modelPairings)
}

// releaseSheet compares every figure that the earlier release also has.
func releaseSheet(list []*group) sheet {
	var pairings []pairing
	for _, m := range metrics() {
		for _, system := range []string{batchSystem, mortardName, franzSystem} {
			p := pairing{m, system, releaseName + strings.TrimPrefix(system, mortardName), 0}
			p.label += " (" + system + ")"
			pairings = append(pairings, p)
		}
	}
	return pairSheet(list, "Against the release", "Now", "Release", append(pairings, releasePairings...))
}
