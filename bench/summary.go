package bench

import (
	"fmt"
	"io"
	"slices"
)

// A summary has at most so many rows of other workloads, and so many missed targets.
const (
	summaryRows   = 24
	summaryMisses = 10
)

// WriteSummary prints the tables of the Versus workload, and of the others their medians and missed targets.
func WriteSummary(w io.Writer, samples []Sample) error {
	list := groups(samples)
	if _, err := io.WriteString(w, versusReport(list).Text()); err != nil {
		return err
	}
	others := sheet{title: "Other workloads", columns: []string{"case", "system", "msgs/s", "p50 us", "p99 us"}}
	for _, g := range slices.DeleteFunc(slices.Clone(list), isVersus) {
		others.rows = append(others.rows, []string{g.name(), g.system,
			num(g.spread(msgsPerSec).median), num(g.spread(p50).median), num(g.spread(p99).median)})
	}
	missed, measured := missedTargets(list)
	err := writeSheets(w, nonEmpty(others.first(summaryRows), missed.first(summaryMisses)))
	if err == nil && measured > 0 {
		_, err = fmt.Fprintf(w, "\n%d of %d measured targets are met.\n", measured-len(missed.rows), measured)
	}
	return err
}

func isVersus(g *group) bool { return g.workload == Versus }

// first shortens a sheet to n rows.
func (s sheet) first(n int) sheet {
	if n = max(n, 1); len(s.rows) > n {
		s.title += fmt.Sprintf(" (%d of %d; the report has the rest)", n, len(s.rows))
		s.rows = s.rows[:n]
	}
	return s
}

func missedTargets(list []*group) (s sheet, measured int) {
	s = sheet{title: "Missed targets", columns: goalColumns}
	for _, g := range goals(list) {
		if v, ok := g.spread(list); ok {
			if measured++; !g.met(v.median) {
				s.rows = append(s.rows, g.row(v))
			}
		}
	}
	return s, measured
}
