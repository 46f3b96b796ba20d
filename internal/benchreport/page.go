package benchreport

import (
	"bytes"
	"errors"
	"html"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// PageFile is the name of the web page in a report's directory.
const PageFile = "report.html"

// Report is the result of one run.
type Report struct {
	// About describes the machine and the command, on any number of lines.
	About  string
	Tables []Table
	Charts []Chart
}

// Text formats the tables for a terminal.
func (r *Report) Text() string {
	var tables []string
	for _, t := range r.Tables {
		tables = append(tables, t.Text())
	}
	return strings.Join(tables, "\n")
}

const pageHead = `<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>MortarMQ benchmark</title>
<style>
:root { color-scheme: light dark; }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 56em; margin: 2em auto; padding: 0 1em; }
svg { max-width: 100%; height: auto; margin-top: 1em; }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: .15em .7em; text-align: left; border-bottom: 1px solid #8884; }
.figure { text-align: right; white-space: nowrap; }
p, pre { color: ` + inkColor + `; white-space: pre-wrap; }
</style>
<h1>MortarMQ benchmark</h1>
`

// WriteHTML writes a web page that loads nothing else.
func (r *Report) WriteHTML(w io.Writer) error {
	var b strings.Builder
	element := func(tag, attributes, text string) {
		b.WriteString("<" + tag + attributes + ">" + html.EscapeString(text) + "</" + tag + ">")
	}
	b.WriteString(pageHead)
	element("pre", "", r.About)
	for _, c := range r.Charts {
		b.WriteString(c.SVG)
	}
	for _, t := range r.Tables {
		row := func(tag string, cells []string) {
			b.WriteString("\n<tr>")
			for i, cell := range cells {
				if t.Numeric(i) {
					element(tag, ` class="figure"`, cell)
				} else {
					element(tag, "", cell)
				}
			}
		}
		element("h2", "", t.Title)
		b.WriteString("<table>")
		row("th", t.Columns)
		for _, cells := range t.Body() {
			row("td", cells)
		}
		b.WriteString("</table>\n")
		element("p", "", t.Note)
	}
	_, err := io.WriteString(w, b.String()+"\n</html>\n")
	return err
}

// Save writes the web page and the charts into an existing directory.
func (r *Report) Save(dir string) error {
	var page bytes.Buffer
	err := errors.Join(r.WriteHTML(&page), os.WriteFile(filepath.Join(dir, PageFile), page.Bytes(), 0o644))
	for _, c := range r.Charts {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, c.File), []byte(c.SVG), 0o644))
	}
	return err
}
