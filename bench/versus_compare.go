package bench

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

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
		{"Against NATS JetStream with sync_interval always", product, "NATS", eachClient(natsSystem)},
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
		theirs := find(list, r.name, c.against[ours.system])
		if theirs == nil || (theirs.system == floorName && r.job.Kind == load.Deliver) { // the floor delivers nothing
			return
		}
		label := r.title
		if _, client, ok := strings.Cut(r.titleOf(ours.system), ", "); ok && c.ours == product {
			label += ", " + client
		}
		figures := r.compared()
		if c.title == againstBase.title && r.measuresThroughput() { // other systems divide the work differently
			figures = append(figures, figure{name: "thread s/GB", value: threadPerGB, good: lower})
		}
		for _, f := range figures {
			if ratio, ok := compareTurns(f, ours, theirs); ok {
				t.Rows = append(t.Rows, []string{label, f.name, benchreport.Number(ratio.ours),
					benchreport.Number(ratio.theirs), ratio.String(), verdictOn(f, ratio, ours, theirs)})
			}
		}
	})
	return t
}

// verdictOn withholds a lead that the repeated run, if there is one, does not show.
func verdictOn(f figure, ratio pairedRatio, ours, theirs *group) string {
	verdict := verdictOfRun(f, ratio, ours, theirs)
	if verdict != better || ours.repeat == nil || theirs.repeat == nil {
		return verdict
	}
	repeated, ok := compareTurns(f, ours.repeat, theirs.repeat)
	if !ok || verdictOfRun(f, repeated, ours.repeat, theirs.repeat) != better {
		return unrepeatedText
	}
	return better
}

// verdictOfRun withholds a lead in the tail if the machine may have raised the other system's p99.
func verdictOfRun(f figure, ratio pairedRatio, ours, theirs *group) string {
	verdict := qualify(ratio.verdict(f.good), ours, theirs)
	if verdict != better || (f.name != p99Figure && f.name != p999Figure) {
		return verdict
	}
	switch line := pooledLatency(theirs, wholeLatency); {
	case line.paused():
		return pausesText
	case line.noisy():
		return noisyText
	default:
		return verdict
	}
}

// compareTurns pairs the turns of the same round.
func compareTurns(f figure, ours, theirs *group) (pairedRatio, bool) {
	var pairs [][2]float64
	for _, a := range ours.samples {
		i := slices.IndexFunc(theirs.samples, func(b *Sample) bool { return b.Round == a.Round })
		if i >= 0 && f.value(a) > 0 && f.value(theirs.samples[i]) > 0 {
			pairs = append(pairs, [2]float64{f.value(a), f.value(theirs.samples[i])})
		}
	}
	return comparePairs(pairs)
}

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
