package report

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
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
	return map[string]string{systems.Batch: other, systems.Mortard: other, systems.Franz: other, systems.Sendfile: other}
}

var (
	againstFloor = comparison{"Against the floor", systems.Product, benchreport.Floor, eachClient(systems.Floor)}
	againstBase  = comparison{"Against the base", systems.Product, "Base", systems.OnBase}
	againstKafka = comparison{"Against Kafka, which does not flush", systems.Product, "Kafka", map[string]string{
		systems.Batch: systems.Kafka, systems.Mortard: systems.Kafka, systems.Franz: systems.Kafka,
		systems.Sendfile: systems.Kafka, systems.TLS: systems.KafkaTLS, systems.Java: systems.KafkaJava}}
	againstFlushingKafka = comparison{"Against Kafka with flush.messages=1", systems.Product, "Kafka",
		eachClient(systems.KafkaFlush)}

	comparisons = []comparison{againstFloor, againstBase, againstKafka, againstFlushingKafka,
		{"Against RocketMQ with ASYNC_FLUSH", systems.Product, "RocketMQ", eachClient(systems.RocketMQ)},
		{"Against RocketMQ with SYNC_FLUSH", systems.Product, "RocketMQ", eachClient(systems.RocketMQFlush)},
		{"Against NATS JetStream with sync_interval always", systems.Product, "NATS", eachClient(systems.NATS)},
		{"Against NSQ with sync-every 1", systems.Product, "NSQ", eachClient(systems.NSQFlush)},
		{"Against Kafka's share groups with flush.messages=1", systems.Product, "Kafka",
			map[string]string{systems.Mortard: systems.KafkaShareFlush, systems.Share: systems.KafkaShareFlush}},
		{"Against RocketMQ's proxy with SYNC_FLUSH", systems.Product, "RocketMQ",
			map[string]string{systems.Mortard: systems.ProxyFlush, systems.RocketGRPC: systems.ProxyFlush}},
		{"The cost of TLS", "TLS", "Plain", map[string]string{systems.TLS: systems.Mortard,
			systems.PeerTLS: systems.Mortard}},
		{"Backlogs from followers", "Default", "Leader only",
			map[string]string{systems.Batch: systems.LeaderBatch, systems.Mortard: systems.Leader}},
		{"Shards on a modelled device, not a disk", "8 shards", "1 shard",
			map[string]string{systems.ModelEightShards: systems.ModelOneShard}},
	}
)

// table has a line for each figure that both sides have in enough rounds. The verdict is in the last column.
func (c *comparison) table(list []*results.Group) benchreport.Table {
	t := benchreport.Table{Title: c.title, Columns: []string{"Load", "", c.ours, c.theirs, "Ratio (95%)", ""}}
	eachResult(list, func(r *rows.Row, ours *results.Group) {
		theirs := results.Find(list, r.Name, c.against[ours.System])
		if theirs == nil {
			return
		}
		label := r.Title
		if _, client, ok := strings.Cut(r.TitleOf(ours.System), ", "); ok && c.ours == systems.Product {
			label += ", " + client
		}
		figures := r.Compared()
		if c.title == againstBase.title && r.MeasuresThroughput() { // other systems divide the work differently
			figures = append(figures, rows.Figure{Name: "thread s/GB", Value: results.ThreadPerGB, Good: rows.Lower})
		}
		for _, f := range figures {
			if ratio, ok := compareTurns(f, ours, theirs); ok {
				t.Rows = append(t.Rows, []string{label, f.Name, benchreport.Number(ratio.ours),
					benchreport.Number(ratio.theirs), ratio.String(), verdictOn(f, ratio, ours, theirs)})
			}
		}
	})
	return t
}

// verdictOn withholds a lead that the repeated run, if there is one, does not show.
func verdictOn(f rows.Figure, ratio pairedRatio, ours, theirs *results.Group) string {
	verdict := verdictOfRun(f, ratio, ours, theirs)
	if verdict != better || ours.Repeat == nil || theirs.Repeat == nil {
		return verdict
	}
	repeated, ok := compareTurns(f, ours.Repeat, theirs.Repeat)
	if !ok || verdictOfRun(f, repeated, ours.Repeat, theirs.Repeat) != better {
		return unrepeatedText
	}
	return better
}

// verdictOfRun withholds a lead in the tail if the machine may have raised the other system's p99.
func verdictOfRun(f rows.Figure, ratio pairedRatio, ours, theirs *results.Group) string {
	verdict := qualify(ratio.verdict(f.Good), ours, theirs)
	if verdict != better || (f.Name != rows.P99Figure && f.Name != rows.P999Figure) {
		return verdict
	}
	switch line := pooledLatency(theirs, wholeLatency); {
	case line.paused():
		return results.PausesText
	case line.noisy():
		return noisyText
	default:
		return verdict
	}
}

// compareTurns pairs the turns of the same round.
func compareTurns(f rows.Figure, ours, theirs *results.Group) (pairedRatio, bool) {
	var pairs [][2]float64
	for _, a := range ours.Samples {
		i := slices.IndexFunc(theirs.Samples, func(b *results.Sample) bool { return b.Round == a.Round })
		if i >= 0 && f.Value(a) > 0 && f.Value(theirs.Samples[i]) > 0 {
			pairs = append(pairs, [2]float64{f.Value(a), f.Value(theirs.Samples[i])})
		}
	}
	return comparePairs(pairs)
}

// qualify withholds a lead that rests on an overloaded or cold system. It excuses no loss.
func qualify(verdict string, ours, theirs *results.Group) string {
	switch {
	case verdict == worse || (ours.Overloaded() && !theirs.Overloaded()):
		return worse
	case theirs.Overloaded():
		return results.OverloadedText
	case verdict == better && theirs.Samples[0].Unsteady:
		return coldText
	default:
		return verdict
	}
}
