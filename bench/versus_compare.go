package bench

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// figure is a number that is taken from each turn of a row. It is 0 if the turn lacks it.
type figure struct {
	name  string
	value func(*Sample) float64
	good  direction
}

// The names of the figures that are percentiles.
const (
	p50Figure  = "p50 ms"
	p99Figure  = "p99 ms"
	p999Figure = "p99.9 ms"
)

func cpuPerGB(s *Sample) float64 { return cpu(s) * 1000 / float64(s.Size) }

func percentileFigures(of func(*Sample) *Quantiles) []figure {
	at := func(percentile float64) func(*Sample) float64 {
		return orZero(of, func(q *Quantiles) float64 { return q.latency().At(percentile) / 1000 })
	}
	return []figure{{p50Figure, at(50), lower}, {p99Figure, at(99), lower}, {p999Figure, at(99.9), lower}}
}

// measuresLatency reports whether the row's figures are latencies and not rates.
func (r *row) measuresLatency() bool { return r.job.Rate > 0 || r.job.Kind == load.Single }

// measuresThroughput reports whether the row's figures are a rate and its CPU time.
func (r *row) measuresThroughput() bool { return r.figures == nil && !r.measuresLatency() }

// compared returns the figures by which systems are compared in the row.
func (r *row) compared() []figure {
	if r.figures != nil {
		return r.figures
	}
	if !r.measuresLatency() {
		return []figure{{"msgs/s", msgsPerSec, higher}, {"CPU s/GB", cpuPerGB, lower}}
	}
	list := percentileFigures(func(s *Sample) *Quantiles { return s.Latency })
	if r.job.Producers > 1 && r.job.Rate == 0 {
		list = append(list, figure{"msgs/s", msgsPerSec, higher})
	}
	return append(list, figure{"CPU µs/msg", cpu, lower})
}

// comparison is one table of paired ratios.
type comparison struct {
	title, ours, theirs string
	// against maps each of our systems to its counterpart.
	against map[string]string
}

// eachClient compares mortard with one other system, through each of mortard's clients.
func eachClient(other string) map[string]string {
	return map[string]string{batchSystem: other, mortardName: other, franzSystem: other, sendfileSystem: other}
}

var (
	againstFloor = comparison{"Against the floor", product, benchreport.Floor, eachClient(floorName)}
	againstBase  = comparison{"Against the base", product, "Base", baseSystems}
	againstKafka = comparison{"Against Kafka, which does not flush", product, "Kafka", map[string]string{
		batchSystem: kafkaSystem, mortardName: kafkaSystem, franzSystem: kafkaSystem, sendfileSystem: kafkaSystem,
		tlsSystem: kafkaTLSSystem, javaSystem: kafkaJavaSystem}}
	againstFlushingKafka = comparison{"Against Kafka with flush.messages=1", product, "Kafka",
		eachClient(kafkaFlushSystem)}

	comparisons = []comparison{againstFloor, againstBase, againstKafka, againstFlushingKafka,
		{"Against RocketMQ with ASYNC_FLUSH", product, "RocketMQ", eachClient(rocketSystem)},
		{"Against RocketMQ with SYNC_FLUSH", product, "RocketMQ", eachClient(rocketFlushSystem)},
		{"The cost of TLS", "TLS", "Plain", map[string]string{tlsSystem: mortardName, peerTLSSystem: mortardName}},
		{"Backlogs from followers", "Default", "Leader only",
			map[string]string{batchSystem: leaderBatchSystem, mortardName: leaderSystem}},
		{"Shards on a modelled device, not a disk", "8 shards", "1 shard",
			map[string]string{eightShardsSystem: oneShardSystem}},
	}
)

// table has a line for each figure that both sides have in enough rounds. The verdict is in the last column.
func (c *comparison) table(list []*group) benchreport.Table {
	t := benchreport.Table{Title: c.title, Columns: []string{"Load", "", c.ours, c.theirs, "Ratio (95%)", ""}}
	eachResult(list, func(r *row, ours *group) {
		theirs := find(list, Versus, r.name, c.against[ours.system], 0)
		if theirs == nil || (theirs.system == floorName && r.job.Kind == load.Deliver) { // the floor delivers nothing
			return
		}
		label := r.title
		if _, client, ok := strings.Cut(r.titleOf(ours.system), ", "); ok && c.ours == product {
			label += ", " + client
		}
		figures := r.compared()
		if c.title == againstBase.title && r.measuresThroughput() { // other systems divide the work differently
			figures = append(figures, figure{"thread s/GB", threadPerGB, lower})
		}
		for _, f := range figures {
			if ratio, ok := f.compare(ours, theirs); ok {
				t.Rows = append(t.Rows, []string{label, f.name, benchreport.Number(ratio.ours),
					benchreport.Number(ratio.theirs), ratio.String(), f.verdict(ratio, ours, theirs)})
			}
		}
	})
	return t
}

// verdict withholds a lead that the repeated run, if there is one, does not show.
func (f *figure) verdict(ratio pairedRatio, ours, theirs *group) string {
	verdict := f.verdictOfRun(ratio, ours, theirs)
	if verdict != better || ours.repeat == nil || theirs.repeat == nil {
		return verdict
	}
	repeated, ok := f.compare(ours.repeat, theirs.repeat)
	if !ok || f.verdictOfRun(repeated, ours.repeat, theirs.repeat) != better {
		return unrepeatedText
	}
	return better
}

// verdictOfRun withholds a lead in the tail if the machine may have raised the other system's p99.
func (f *figure) verdictOfRun(ratio pairedRatio, ours, theirs *group) string {
	verdict := qualify(ratio.verdict(f.good), ours, theirs)
	if verdict != better || (f.name != p99Figure && f.name != p999Figure) {
		return verdict
	}
	switch line := theirs.pooledLatency(wholeLatency); {
	case line.paused():
		return pausesText
	case line.noisy():
		return noisyText
	default:
		return verdict
	}
}

// compare pairs the turns of the same round.
func (f *figure) compare(ours, theirs *group) (pairedRatio, bool) {
	var pairs [][2]float64
	for _, a := range ours.samples {
		i := slices.IndexFunc(theirs.samples, func(b *Sample) bool { return b.Round == a.Round })
		if i >= 0 && f.value(a) > 0 && f.value(theirs.samples[i]) > 0 {
			pairs = append(pairs, [2]float64{f.value(a), f.value(theirs.samples[i])})
		}
	}
	return comparePairs(pairs)
}

const overloadedText = "overloaded"

// qualify withholds a lead that rests on an overloaded or cold system. It excuses no loss.
func qualify(verdict string, ours, theirs *group) string {
	switch {
	case verdict == worse || (ours.overloaded() && !theirs.overloaded()):
		return worse
	case theirs.overloaded():
		return overloadedText
	case verdict == better && theirs.samples[0].Unsteady:
		return coldText
	default:
		return verdict
	}
}

// overloaded reports whether at least half of the turns were, so that the median may be such a turn's.
func (g *group) overloaded() bool {
	n := 0
	for _, s := range g.samples {
		if s.Overloaded {
			n++
		}
	}
	return 2*n >= len(g.samples)
}
