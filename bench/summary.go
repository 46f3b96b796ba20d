package bench

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// A summary has at most so many rows of other workloads, and so many missed targets.
const (
	summaryRows   = 24
	summaryMisses = 10
)

// WriteSummary prints the medians of a run and the targets that it missed, in about one screen.
func WriteSummary(w io.Writer, samples []Sample) error {
	list := groups(samples)
	short := strings.NewReplacer(sendfileSystem, "+sendfile", franzSystem, "franz-go", batchSystem, "batch",
		rocketName, "rmq", kafkaFlushSystem, "+flush")
	compared := versusSheet(list, systems, func(s *system) string { return short.Replace(s.name) },
		marked(func(s spread) string { return num(s.median) }))
	compared.title = "Medians; k/s is thousands of messages per second"
	if slices.ContainsFunc(list, (*group).unsteady) {
		compared.title += ", and ‡ marks a broker that was not shown to be warm"
	}
	others := sheet{title: "Other workloads", columns: []string{"case", "system", "msgs/s", "p50 us", "p99 us"}}
	for _, g := range list {
		if g.workload != Versus {
			others.rows = append(others.rows, []string{g.name(), g.system,
				num(g.spread(msgsPerSec).median), num(g.spread(p50).median), num(g.spread(p99).median)})
		}
	}
	missed, measured := missedTargets(list)
	err := writeSheets(w, nonEmpty(compared, deployedSummary(list), others.first(summaryRows-len(compared.rows)),
		missed.first(summaryMisses)))
	if err == nil && measured > 0 {
		_, err = fmt.Fprintf(w, "\n%d of %d measured targets are met.\n", measured-len(missed.rows), measured)
	}
	return err
}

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
