// Package report turns the results of a run into tables and charts, and into the marked sections of the manual.
package report

import (
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/bench/results"
)

// WriteSummary prints the tables of a run.
func WriteSummary(w io.Writer, samples []results.Sample) error {
	_, err := io.WriteString(w, reportOf(results.Groups(samples)).Text())
	return err
}

// WriteHTML writes the tables and charts as a page that needs no other file.
func WriteHTML(w io.Writer, env *results.Environment, samples []results.Sample) error {
	page := reportOf(results.Groups(samples))
	page.About = env.String()
	return page.WriteHTML(w)
}

// WriteCharts writes the charts into a directory, as SVG files.
func WriteCharts(dir string, samples []results.Sample) error {
	for _, c := range reportOf(results.Groups(samples)).Charts {
		if err := os.WriteFile(filepath.Join(dir, c.File), []byte(c.SVG), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// WriteTable prints the tables of WriteSummary, and then every figure: its median over the turns, with the range in
// parentheses.
func WriteTable(w io.Writer, samples []results.Sample) error {
	list := results.Groups(samples)
	var all []sheet
	for _, t := range reportOf(list).Tables {
		all = append(all, sheet{t.Title, t.Columns, t.Rows})
	}
	all = append(all, mainSheet(list), detailSheet(list), perMessageSheet(list))
	return writeSheets(w, slices.DeleteFunc(all, func(s sheet) bool { return len(s.rows) == 0 }))
}
