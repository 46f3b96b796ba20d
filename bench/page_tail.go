package bench

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// tailSections returns the sections that the long run fills: the latency until delivery, that until the response, and a
// summary for the README.
func tailSections(env *Environment, list []*group) []pageSection {
	lines := latencyLines(list)
	if len(lines) == 0 {
		return nil
	}
	var deliveries, publishes []latencyLine
	for _, l := range lines {
		if l.Until == benchreport.Publish && l.system != floorName {
			publishes = append(publishes, l)
		} else {
			deliveries = append(deliveries, l)
		}
	}
	text := tailText(deliveries)
	for _, c := range []comparison{againstFlushingKafka, againstKafka} {
		if ratios := tailRatios(c, list); len(ratios.Rows) > 0 {
			text += "\n" + ratios.Title + ", until delivery and turn by turn:\n\n" + ratios.Markdown()
		}
	}
	short := requireExtent(lines, tailTurns, tailSamples)
	sections := []pageSection{{name: "tail", text: text + "\n" + machineSection(env), refusal: short}}
	if len(publishes) > 0 {
		sections = append(sections, pageSection{name: "tail-publish", text: tailText(publishes), refusal: short})
	}
	if summary := tailSummary(env, lines); summary != "" {
		sections = append(sections, pageSection{name: "tail-summary", text: summary, refusal: short})
	}
	return sections
}

func tailText(lines []latencyLine) string {
	table := withoutUntil(tailTable(lines))
	return table.Markdown() + "\nTimes are in ms. " + table.Note
}

// withoutUntil drops the column that says where each latency ends, for a page whose text says so.
func withoutUntil(t benchreport.Table) benchreport.Table {
	column := slices.Index(t.Columns, "Until")
	t.Columns = slices.Delete(t.Columns, column, column+1)
	for i, cells := range t.Rows {
		t.Rows[i] = slices.Delete(cells, column, column+1)
	}
	return t
}

// tailRatios compares the p50 and p99 of the two brokers with the same client.
func tailRatios(c comparison, list []*group) benchreport.Table {
	const figureColumn = 1
	c.against = map[string]string{franzSystem: c.against[franzSystem]}
	t := ratiosOnly(c.table(list))
	t.Rows = slices.DeleteFunc(t.Rows, func(cells []string) bool {
		return cells[figureColumn] != p50Figure && cells[figureColumn] != p99Figure
	})
	return t
}

// tailSummary returns the delivery latency of one node beside Kafka's, with the same client and at the lowest rate. It
// returns "" if the run did not measure both brokers.
func tailSummary(env *Environment, all []latencyLine) string {
	titles := map[string]string{
		franzSystem: "MortarMQ, flushing", kafkaFlushSystem: "Kafka, flushing", kafkaSystem: "Kafka, not flushing",
	}
	var lines []latencyLine
	measured := map[string]bool{}
	for _, l := range all {
		lowest := l.row.nodes == 1 && l.row.job.Rate == float64(tailRates[0])
		if title, ok := titles[l.system]; ok && lowest && l.Until == benchreport.Delivery {
			l.System, measured[l.system] = title, true
			lines = append(lines, l)
		}
	}
	if len(measured) < len(titles) {
		return ""
	}
	t := withoutUntil(percentileTable(lines, 50, 99))
	t.Columns = []string{"Load", "System", "p50, ms", "p99, ms", ""}
	return fmt.Sprintf("%s\nTimes are from producer to consumer, with franz-go and 1 KiB, on %d CPUs.\n%s",
		t.Markdown(), env.CPUs, remarkNotes(lines))
}

// requireExtent returns an error if a line rests on too few turns or messages to be published.
func requireExtent(lines []latencyLine, turns int, messages int64) error {
	for _, l := range lines {
		if l.messages == 0 { // results without histograms are older than this rule
			continue
		}
		if l.turns < turns || l.messages < messages {
			return fmt.Errorf("%s has only %s in the row %s: repeat the run without --quick, --rounds and --duration",
				l.system, extentText(l.turns, l.messages), l.row.name)
		}
	}
	return nil
}
