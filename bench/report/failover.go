package report

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	failoverNote = "A figure is each turn's longest wait: their median, and the highest in parentheses.\n" +
		"Balanced clients know only a load balancer, which drops the lost node after one lease.\n"
	idleClientsNote = "CPU time and memory are those of all three nodes. Then the leader falls silent, and a\n" +
		"message is sent. The clients are back when the last of them has it.\n"
)

// appRows returns the rows whose clients run in other processes.
func appRows() []string { return append(rows.InSet(rows.FailoverSet), rows.IdleClientsRow) }

func failoverTable(list []*results.Group) benchreport.Table {
	t := benchreport.Table{Title: "Longest wait from producer to consumer in ms, when the leader is lost",
		Note: failoverNote, Columns: []string{"Leader", "Lease", "System"}}
	for _, p := range rows.ClientPaths {
		t.Columns = append(t.Columns, p.Title)
	}
	t.Columns = append(t.Columns, "")
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if r.Failover == nil {
			return
		}
		cells := []string{r.Title, benchreport.Count(rows.Milliseconds(r.Failover.Lease)), r.TitleOf(g.System)}
		for _, f := range r.Figures {
			waits := g.Spread(f.Value)
			cells = append(cells, benchreport.Number(waits.Median)+" ("+benchreport.Number(waits.High)+")")
		}
		t.Rows = append(t.Rows, append(cells, electionRemark(g)))
	})
	return t
}

func idleClientsTable(list []*results.Group) benchreport.Table {
	r := rows.IdleClientRow()
	t := benchreport.Table{Title: r.Title, Note: idleClientsNote, Columns: []string{"System"}}
	for _, f := range r.Figures {
		t.Columns = append(t.Columns, f.Name)
	}
	t.Columns = append(t.Columns, "")
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if r.Name != rows.IdleClientsRow {
			return
		}
		cells := []string{r.TitleOf(g.System)}
		for _, f := range r.Figures {
			cells = append(cells, benchreport.Number(g.Spread(f.Value).Median))
		}
		t.Rows = append(t.Rows, append(cells, electionRemark(g)))
	})
	return t
}

// electionRemark says in how many turns one election was not enough.
func electionRemark(g *results.Group) string {
	repeated := slices.DeleteFunc(slices.Clone(g.Samples),
		func(s *results.Sample) bool { return s.Values[rows.ElectionsKey] <= 1 })
	if len(repeated) == 0 {
		return ""
	}
	return fmt.Sprintf("second election in %d of %d", len(repeated), len(g.Samples))
}

// appSections returns the sections that appRows fill, if the run has any of them.
func appSections(env *results.Environment, list []*results.Group) (sections []pageSection) {
	var short error
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if len(g.Samples) < min(r.DefaultRounds, rows.LeastPairs) {
			short = fmt.Errorf("%s has only %d turns in %s: run at least %d", g.System, len(g.Samples), r.Name,
				rows.LeastPairs)
		}
	})
	if t := failoverTable(list); len(t.Rows) > 0 {
		text := t.Markdown() + "\nTimes are in ms. " + t.Note + "\n" + machineSection(env)
		sections = append(sections, pageSection{name: "failover", text: text, refusal: short})
	}
	if t := idleClientsTable(list); len(t.Rows) > 0 {
		text := t.Markdown() + "\n" + t.Note + "\n" + machineSection(env)
		sections = append(sections, pageSection{name: rows.IdleClientsRow, text: text})
	}
	return sections
}
