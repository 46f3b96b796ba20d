package bench

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The long run gives each system at least so many turns and messages in each row. That leaves 10 samples beyond p99.99.
const (
	tailTurns   = 5
	tailSamples = 100_000
	// shortestTailTurn spreads the turns of a high rate over enough time to meet a broker's periodic work.
	shortestTailTurn = 6 * time.Second
)

var tailRates = []int{1000, 10_000}

// tailRows returns the rows of the long run on one node or three. With Kafka, they take about 32 minutes in all.
func tailRows(nodes int) (rows []*row) {
	prefix, suffix := "tail-", "/s, 1 node"
	entrants := []string{floorName, mortardName, franzSystem, kafkaFlushSystem, kafkaSystem}
	if nodes > 1 {
		prefix, suffix = "tail-cluster-", fmt.Sprintf("/s, %d nodes", nodes)
		entrants = entrants[1:] // the floor does not replicate
	}
	for _, rate := range tailRates {
		length := max(shortestTailTurn, tailSamples/tailTurns*time.Second/time.Duration(rate))
		rows = append(rows, &row{name: fmt.Sprint(prefix, rate), title: benchreport.Count(float64(rate)) + suffix,
			job: load.Job{Kind: load.Deliver, Rate: float64(rate)}, nodes: nodes, systems: entrants,
			defaultRounds: tailTurns, turnLength: length, extra: true, tail: true})
	}
	return rows
}

// TailRows returns those of VersusRows that make up the long run.
func TailRows() []string { return rowNames(func(r *row) bool { return r.tail }) }

func tailTable(lines []latencyLine) benchreport.Table {
	t := percentileTable(lines, 50, 99, 99.9, 99.99, 100)
	t.Title = "Latency in ms, long run"
	t.Note = tailExtent(lines) + "\n" + remarkNotes(lines)
	return t
}

// percentileTable has some percentiles of each line, in milliseconds. Percentile 100 is the maximum.
func percentileTable(lines []latencyLine, percentiles ...float64) benchreport.Table {
	t := benchreport.Table{Columns: []string{"Load", "System", "Until"}}
	for _, p := range percentiles {
		name := fmt.Sprint("p", p)
		if p == 100 {
			name = "Max"
		}
		t.Columns = append(t.Columns, name)
	}
	t.Columns = append(t.Columns, "")
	for _, l := range lines {
		cells := []string{l.Load, l.System, l.Until}
		for _, p := range percentiles {
			micros := l.At(p)
			if p == 100 {
				micros = l.Max
			}
			cells = append(cells, benchreport.Number(micros/1e3))
		}
		t.Rows = append(t.Rows, append(cells, l.remark()))
	}
	return t
}

// tailExtent says how much the smallest of the lines rests on.
func tailExtent(lines []latencyLine) string {
	if len(lines) == 0 {
		return ""
	}
	turns, messages := lines[0].turns, lines[0].messages
	for _, l := range lines {
		turns, messages = min(turns, l.turns), min(messages, l.messages)
	}
	return "Each line pools at least " + extentText(turns, messages) + " of 1 KiB."
}

func extentText(turns int, messages int64) string {
	unit := "turns"
	if turns == 1 {
		unit = "turn"
	}
	return fmt.Sprintf("%d %s and %s messages", turns, unit, benchreport.Count(float64(messages)))
}
