package bench

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	failoverNote = "A figure is each turn's longest wait: their median, and the highest in parentheses.\n" +
		"Balanced clients know only a load balancer, which drops the lost node after one lease.\n"
	idleClientsNote = "CPU time and memory are those of all three nodes. Then the leader falls silent, and a\n" +
		"message is sent. The clients are back when the last of them has it.\n"
)

// appRows returns the rows whose clients run in other processes.
func appRows() []string { return append(RowsIn(failoverSet), idleClientsRow) }

func failoverTable(list []*group) benchreport.Table {
	t := benchreport.Table{Title: "Longest wait from producer to consumer in ms, when the leader is lost",
		Note: failoverNote, Columns: []string{"Leader", "Lease", "System"}}
	for _, p := range clientPaths {
		t.Columns = append(t.Columns, p.title)
	}
	t.Columns = append(t.Columns, "")
	eachResult(list, func(r *row, g *group) {
		if r.failover == nil {
			return
		}
		cells := []string{r.title, benchreport.Count(milliseconds(r.failover.lease)), r.titleOf(g.system)}
		for _, f := range r.figures {
			waits := g.spread(f.value)
			cells = append(cells, benchreport.Number(waits.median)+" ("+benchreport.Number(waits.high)+")")
		}
		t.Rows = append(t.Rows, append(cells, electionRemark(g)))
	})
	return t
}

func idleClientsTable(list []*group) benchreport.Table {
	r := idleClientRow()
	t := benchreport.Table{Title: r.title, Note: idleClientsNote, Columns: []string{"System"}}
	for _, f := range r.figures {
		t.Columns = append(t.Columns, f.name)
	}
	t.Columns = append(t.Columns, "")
	eachResult(list, func(r *row, g *group) {
		if r.name != idleClientsRow {
			return
		}
		cells := []string{r.titleOf(g.system)}
		for _, f := range r.figures {
			cells = append(cells, benchreport.Number(g.spread(f.value).median))
		}
		t.Rows = append(t.Rows, append(cells, electionRemark(g)))
	})
	return t
}

// electionRemark says in how many turns one election was not enough.
func electionRemark(g *group) string {
	repeated := slices.DeleteFunc(slices.Clone(g.samples), func(s *Sample) bool { return s.Values[electionsKey] <= 1 })
	if len(repeated) == 0 {
		return ""
	}
	return fmt.Sprintf("second election in %d of %d", len(repeated), len(g.samples))
}

// appSections returns the sections that appRows fill, if the run has any of them.
func appSections(env *Environment, list []*group) (sections []pageSection) {
	var short error
	eachResult(list, func(r *row, g *group) {
		if len(g.samples) < min(r.defaultRounds, leastPairs) {
			short = fmt.Errorf("%s has only %d turns in %s: run at least %d", g.system, len(g.samples), r.name,
				leastPairs)
		}
	})
	if t := failoverTable(list); len(t.Rows) > 0 {
		text := t.Markdown() + "\nTimes are in ms. " + t.Note + "\n" + machineSection(env)
		sections = append(sections, pageSection{name: "failover", text: text, refusal: short})
	}
	if t := idleClientsTable(list); len(t.Rows) > 0 {
		text := t.Markdown() + "\n" + t.Note + "\n" + machineSection(env)
		sections = append(sections, pageSection{name: idleClientsRow, text: text})
	}
	return sections
}
