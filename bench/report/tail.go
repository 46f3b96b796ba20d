package report

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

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
