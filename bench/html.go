package bench

import (
	_ "embed"
	"encoding/json"
	"html/template"
	"io"
	"os"
	"path/filepath"
	"slices"
)

//go:embed report.html.tmpl
var htmlText string

var htmlReport = template.Must(template.New("report").Parse(htmlText))

// WriteHTML writes a report that needs nothing but itself. That of the Versus workload has its tables and charts.
// Other workloads add throughput over time, where the CPU time went, and the course of long runs.
func WriteHTML(w io.Writer, env *Environment, samples []Sample) error {
	if !slices.ContainsFunc(samples, func(s Sample) bool { return s.Workload != Versus }) {
		report := versusReport(groups(samples))
		report.About = env.String()
		return report.WriteHTML(w)
	}
	type table struct {
		Title   string
		Columns []string
		Rows    [][]string
	}
	data := struct {
		Env    *Environment
		Tables []table
		JSON   template.JS
	}{Env: env}
	for _, s := range sheets(samples) {
		data.Tables = append(data.Tables, table{s.title, s.columns, s.rows})
	}
	text, err := json.Marshal(samples)
	if err != nil {
		return err
	}
	data.JSON = template.JS(text) // json.Marshal escapes what could end a script element
	return htmlReport.Execute(w, &data)
}

// WriteCharts writes the charts of the Versus workload into a directory, as SVG files.
func WriteCharts(dir string, samples []Sample) error {
	for _, c := range versusReport(groups(samples)).Charts {
		if err := os.WriteFile(filepath.Join(dir, c.File), []byte(c.SVG), 0o644); err != nil {
			return err
		}
	}
	return nil
}
