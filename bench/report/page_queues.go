package report

import (
	"fmt"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// queueTable has a line for each work queue, and a column for each load.
func queueTable(list []*results.Group) benchreport.Table {
	t := benchreport.Table{Title: "Work queues", Columns: []string{"System", "Flushes first"}}
	var loads []*rows.Row
	for _, r := range rows.All() {
		if r.IsIn(rows.QueuesSet) {
			loads, t.Columns = append(loads, r), append(t.Columns, r.Title+", "+r.Figures[0].Name)
		}
	}
	for _, name := range rows.QueueSystems {
		system, measured := systems.Named(name), false
		cells := []string{system.Title, "no"}
		if system.Durable {
			cells[1] = "yes"
		}
		for _, r := range loads {
			g := results.Find(list, r.Name, name)
			cells, measured = append(cells, queueCell(r, g)), measured || g != nil
		}
		if measured {
			t.Rows = append(t.Rows, cells)
		}
	}
	return t
}

// queueCell has the median of a system's turns, and says so if that may understate the system.
func queueCell(r *rows.Row, g *results.Group) string {
	if g == nil {
		return "-"
	}
	median := benchreport.Number(g.Spread(r.Figures[0].Value).Median)
	switch {
	case g.Overloaded():
		return median + " (" + results.OverloadedText + ")"
	case g.Samples[0].Unsteady:
		return median + " (not warm)"
	default:
		return median
	}
}

func queueSections(env *results.Environment, list []*results.Group) []pageSection {
	if len(list) == 0 {
		return nil
	}
	section := pageSection{name: rows.QueuesSet, text: queueTable(list).Markdown() + "\n" + machineSection(env)}
	for _, g := range list {
		if len(g.Samples) < rows.LeastPairs {
			section.refusal = fmt.Errorf("%s has %d turns in %s, and needs %d", g.System, len(g.Samples), g.Row,
				rows.LeastPairs)
		}
	}
	return []pageSection{section}
}
