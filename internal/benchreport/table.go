package benchreport

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Table is a titled table. Its first column names the load, which is printed only where it changes.
type Table struct {
	Title   string
	Columns []string
	Rows    [][]string
	// Note is printed below the rows.
	Note string
}

// Number formats a positive figure with two or three significant digits, and anything else as a dash.
func Number(v float64) string {
	switch {
	case !(v > 0) || math.IsInf(v, 0):
		return "-"
	case v < 9.995:
		return fmt.Sprintf("%.2f", v)
	case v < 99.95:
		return fmt.Sprintf("%.1f", v)
	}
	unit := math.Pow(10, max(0, math.Floor(math.Log10(v))-2))
	return Count(math.Round(v/unit) * unit)
}

// Count formats a whole number with separators, such as 20,000.
func Count(v float64) string {
	text := strconv.FormatFloat(v, 'f', 0, 64)
	for at := len(text) - 3; at > 0; at -= 3 {
		text = text[:at] + "," + text[at:]
	}
	return text
}

// Numeric reports whether a column holds only figures. Such a column is aligned to the right.
func (t Table) Numeric(column int) bool {
	return !slices.ContainsFunc(t.Rows, func(row []string) bool {
		return strings.Trim(row[column], "0123456789.,%-() ") != ""
	})
}

// Body returns the rows as they are printed.
func (t Table) Body() [][]string {
	body := make([][]string, len(t.Rows))
	for i, row := range t.Rows {
		body[i] = slices.Clone(row)
		if i > 0 && row[0] == t.Rows[i-1][0] {
			body[i][0] = ""
		}
	}
	return body
}

// Text formats the table for a terminal.
func (t Table) Text() string {
	lines := append([][]string{t.Columns}, t.Body()...)
	widths := make([]int, len(t.Columns))
	for _, cells := range lines {
		for i, cell := range cells {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	for i := range widths {
		if !t.Numeric(i) {
			widths[i] = -widths[i]
		}
	}
	text := []string{t.Title}
	for _, cells := range lines {
		line := ""
		for i, cell := range cells {
			line += fmt.Sprintf("  %*s", widths[i], cell)
		}
		text = append(text, strings.TrimRight(line, " "))
	}
	for line := range strings.Lines(t.Note) {
		text = append(text, "  "+strings.TrimSpace(line))
	}
	return strings.Join(text, "\n") + "\n"
}

// Markdown formats the columns and rows, without the title and the note.
func (t Table) Markdown() string {
	if len(t.Rows) == 0 {
		return "None in this run.\n"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |\n|", strings.Join(t.Columns, " | "))
	for i := range t.Columns {
		if t.Numeric(i) {
			b.WriteString("--:|")
		} else {
			b.WriteString("---|")
		}
	}
	b.WriteString("\n")
	for _, row := range t.Body() {
		fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
	}
	return b.String()
}
