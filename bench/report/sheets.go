package report

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/mortarmq/mortarmq/bench/results"
)

// column is one column of the table.
type column struct {
	name  string
	value func(*results.Sample) float64
}

var columns = []column{
	{"msgs/s", results.MsgsPerSec},
	{"MB/s", results.MBPerSec},
	{"p50 us", results.P50}, {"p99 us", results.P99}, {"p99.9 us", results.P999}, {"max us", results.PMax},
	{"CPU s/M", results.CPU},
	{"RSS MB", results.RSS},
}

// sheet is one table of a report.
type sheet struct {
	title   string
	columns []string
	rows    [][]string
}

func mainSheet(list []*results.Group) sheet {
	s := sheet{title: "Results", columns: []string{"row", "system"}}
	for _, c := range columns {
		s.columns = append(s.columns, c.name)
	}
	for _, g := range list {
		cells := []string{g.Row, g.System}
		for _, c := range columns {
			cells = append(cells, g.Spread(c.value).String())
		}
		s.rows = append(s.rows, cells)
	}
	return s
}

// detailSheet has the figures that only some rows have.
func detailSheet(list []*results.Group) sheet {
	s := sheet{title: "Other measurements", columns: []string{"row", "system", "what", "value"}}
	for _, g := range list {
		for _, k := range slices.Sorted(maps.Keys(g.Samples[0].Values)) {
			s.rows = append(s.rows, []string{g.Row, g.System, k, g.Spread(results.Value(k)).String()})
		}
	}
	return s
}

// perMessageSheet has the broker's own counters.
func perMessageSheet(list []*results.Group) sheet {
	s := sheet{title: "mortard, per message", columns: []string{"row", "system"}}
	var names []string
	for _, g := range list {
		for k := range g.Samples[0].PerMessage {
			if !slices.Contains(names, k) {
				names = append(names, k)
			}
		}
	}
	slices.Sort(names)
	s.columns = append(s.columns, names...)
	for _, g := range list {
		if len(g.Samples[0].PerMessage) == 0 {
			continue
		}
		cells := []string{g.Row, g.System}
		for _, k := range names {
			cells = append(cells, perMessage(g.Spread(func(s *results.Sample) float64 { return s.PerMessage[k] }).Median))
		}
		s.rows = append(s.rows, cells)
	}
	return s
}

// perMessage prints a figure that may be far below 1.
func perMessage(v float64) string {
	if v != 0 && v < 0.01 {
		return fmt.Sprintf("%.2g", v)
	}
	return results.Num(v)
}

func writeSheets(w io.Writer, all []sheet) error {
	for i, s := range all {
		if i > 0 {
			fmt.Fprintln(w)
		}
		fmt.Fprintln(w, s.title)
		tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintln(tw, strings.Join(s.columns, "\t"))
		for _, cells := range s.rows {
			fmt.Fprintln(tw, strings.Join(cells, "\t"))
		}
		if err := tw.Flush(); err != nil {
			return err
		}
	}
	return nil
}
