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
	return map[string]string{Batch: other, Mortard: other, Franz: other, Sendfile: other}
}

var (
	againstFloor = comparison{"Against the floor", Product, benchreport.Floor, eachClient(Floor)}
	againstBase  = comparison{"Against the base", Product, "Base", OnBase}
	againstKafka = comparison{"Against Kafka, which does not flush", Product, "Kafka", map[string]string{
		Batch: Kafka, Mortard: Kafka, Franz: Kafka, Sendfile: Kafka,
		TLS: KafkaTLS, Java: KafkaJava}}
	againstFlushingKafka = comparison{"Against Kafka with flush.messages=1", Product, "Kafka",
		eachClient(KafkaFlush)}

	comparisons = []comparison{againstFloor, againstBase, againstKafka, againstFlushingKafka,
		{"Against RocketMQ with ASYNC_FLUSH", Product, "RocketMQ", eachClient(RocketMQ)},
		{"Against RocketMQ with SYNC_FLUSH", Product, "RocketMQ", eachClient(RocketMQFlush)},
		{"Against NATS JetStream with sync_interval always", Product, "NATS", eachClient(NATS)},
		{"The cost of TLS", "TLS", "Plain", map[string]string{TLS: Mortard, PeerTLS: Mortard}},
		{"Backlogs from followers", "Default", "Leader only",
			map[string]string{Batch: LeaderBatch, Mortard: Leader}},
		{"Shards on a modelled device, not a disk", "8 shards", "1 shard",
			map[string]string{ModelEightShards: ModelOneShard}},
	}
)

// table has a line for each figure that both sides have in enough rounds. The verdict is in the last column.
func (c *comparison) table(list []*Group) benchreport.Table {
	t := benchreport.Table{Title: c.title, Columns: []string{"Load", "", c.ours, c.theirs, "Ratio (95%)", ""}}
	eachResult(list, func(r *Row, ours *Group) {
		theirs := Find(list, r.Name, c.against[ours.System])
		if theirs == nil || (theirs.System == Floor && r.Job.Kind == load.Deliver) { // the floor delivers nothing
			return
		}
		label := r.Title
		if _, client, ok := strings.Cut(r.TitleOf(ours.System), ", "); ok && c.ours == Product {
			label += ", " + client
		}
		figures := r.Compared()
		if c.title == againstBase.title && r.MeasuresThroughput() { // other systems divide the work differently
			figures = append(figures, Figure{Name: "thread s/GB", Value: ThreadPerGB, Good: Lower})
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
func verdictOn(f Figure, ratio pairedRatio, ours, theirs *Group) string {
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
func verdictOfRun(f Figure, ratio pairedRatio, ours, theirs *Group) string {
	verdict := qualify(ratio.verdict(f.Good), ours, theirs)
	if verdict != better || (f.Name != P99Figure && f.Name != P999Figure) {
		return verdict
	}
	switch line := pooledLatency(theirs, wholeLatency); {
	case line.paused():
		return PausesText
	case line.noisy():
		return noisyText
	default:
		return verdict
	}
}

// compareTurns pairs the turns of the same round.
func compareTurns(f Figure, ours, theirs *Group) (pairedRatio, bool) {
	var pairs [][2]float64
	for _, a := range ours.Samples {
		i := slices.IndexFunc(theirs.Samples, func(b *Sample) bool { return b.Round == a.Round })
		if i >= 0 && f.Value(a) > 0 && f.Value(theirs.Samples[i]) > 0 {
			pairs = append(pairs, [2]float64{f.Value(a), f.Value(theirs.Samples[i])})
		}
	}
	return comparePairs(pairs)
}

// qualify withholds a lead that rests on an overloaded or cold system. It excuses no loss.
func qualify(verdict string, ours, theirs *Group) string {
	switch {
	case verdict == worse || (ours.Overloaded() && !theirs.Overloaded()):
		return worse
	case theirs.Overloaded():
		return OverloadedText
	case verdict == better && theirs.Samples[0].Unsteady:
		return coldText
	default:
		return verdict
	}
}
