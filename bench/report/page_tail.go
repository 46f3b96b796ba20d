package report

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// tailSections returns the sections that the long run fills: the latency until delivery, and that until the response.
func tailSections(env *results.Environment, list []*results.Group) []pageSection {
	lines := latencyLines(list)
	if len(lines) == 0 {
		return nil
	}
	var deliveries, publishes []latencyLine
	for _, l := range lines {
		if l.Until == benchreport.Publish {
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
	short := requireExtent(lines, rows.TailTurns, rows.TailSamples)
	sections := []pageSection{{name: "tail", text: text + "\n" + machineSection(env), refusal: short}}
	if len(publishes) > 0 {
		sections = append(sections, pageSection{name: "tail-publish", text: tailText(publishes), refusal: short})
	}
	return sections
}

func tailText(lines []latencyLine) string {
	table := withoutColumns(tailTable(lines), "Until")
	return table.Markdown() + "\nTimes are in ms. " + table.Note
}

// tailRatios compares the p50 and p99 of the two brokers with the same client.
func tailRatios(c comparison, list []*results.Group) benchreport.Table {
	const figureColumn = 1
	c.against = map[string]string{systems.Franz: c.against[systems.Franz]}
	t := ratiosOnly(c.table(list))
	t.Rows = slices.DeleteFunc(t.Rows, func(cells []string) bool {
		return cells[figureColumn] != rows.P50Figure && cells[figureColumn] != rows.P99Figure
	})
	return t
}

// requireExtent returns an error if a line rests on too few turns or messages to be published.
func requireExtent(lines []latencyLine, turns int, messages int64) error {
	for _, l := range lines {
		if l.messages == 0 { // results without histograms are older than this rule
			continue
		}
		if l.turns < turns || l.messages < messages {
			return fmt.Errorf("%s has only %s in the row %s: repeat the run without --quick, --rounds and --duration",
				l.system, extentText(l.turns, l.messages), l.row.Name)
		}
	}
	return nil
}
