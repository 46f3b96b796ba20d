package main

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/width"
)

// tablePage is how many streamed rows are held back to size the columns.
const tablePage = 256

// table aligns rows for a terminal. It can be rendered in parts: columns only grow, and the header is repeated when one does.
type table struct {
	header []string // nil: none
	rows   [][]string
	widths []int
	// text marks the columns that have a cell other than a number. The others are right-aligned.
	text []bool
}

func newTable(header ...string) *table { return &table{header: header} }

// tableOf returns an empty table for a row type of printRows, with the JSON names as its header. A single column has no header.
func tableOf[T any]() *table {
	t := new(table)
	for field := range reflect.TypeFor[T]().Fields() {
		if field.Tag.Get("column") != "-" {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			t.header = append(t.header, strings.ToUpper(strings.ReplaceAll(name, "_", " ")))
		}
	}
	if len(t.header) == 1 {
		t.header = nil
	}
	return t
}

var (
	numberCell = regexp.MustCompile(`^-?[0-9.]*$`)
	cellBreaks = strings.NewReplacer("\t", `\t`, "\n", `\n`)
)

// add appends a row. Control characters are escaped, and an empty cell is shown as "-".
func (t *table) add(values ...any) {
	row := make([]string, len(values))
	for i, v := range values {
		row[i] = cmp.Or(cellBreaks.Replace(string(appendEscaped(nil, fmt.Append(nil, v)))), "-")
	}
	t.rows = append(t.rows, row)
}

// addStruct appends a row of printRows.
func (t *table) addStruct(row any) { t.add(columnsOf(reflect.ValueOf(row))...) }

// render returns the rows that were added since the last call.
func (t *table) render() []byte {
	rows, before := t.rows, slices.Clone(t.widths)
	if t.rows = nil; len(rows) == 0 {
		return nil
	}
	if t.widths == nil {
		t.widths, t.text = make([]int, len(rows[0])), make([]bool, len(rows[0]))
		for i, name := range t.header {
			t.widths[i] = len(name)
		}
	}
	last := len(t.widths) - 1
	for _, row := range rows {
		for i, cell := range row {
			t.widths[i] = max(t.widths[i], displayWidth(cell))
			t.text[i] = t.text[i] || t.header == nil || !numberCell.MatchString(cell)
		}
	}
	var b bytes.Buffer
	if t.header != nil && (before == nil || !slices.Equal(before[:last], t.widths[:last])) {
		t.renderRow(&b, t.header)
	}
	for _, row := range rows {
		t.renderRow(&b, row)
	}
	return b.Bytes()
}

func (t *table) renderRow(b *bytes.Buffer, row []string) {
	for i, cell := range row {
		if i > 0 {
			b.WriteString("  ")
		}
		switch padding := strings.Repeat(" ", t.widths[i]-displayWidth(cell)); {
		case !t.text[i]:
			b.WriteString(padding + cell)
		case i < len(row)-1:
			b.WriteString(cell + padding)
		default:
			b.WriteString(cell)
		}
	}
	b.WriteByte('\n')
}

// displayWidth returns how many terminal columns s takes.
func displayWidth(s string) (n int) {
	for _, r := range s {
		switch kind := width.LookupRune(r).Kind(); {
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
			n += 2
		default:
			n++
		}
	}
	return n
}

// tabular reports whether results are printed as tables.
func (a *app) tabular() bool { return a.terminal && !a.json }

// writePairs prints lines of a name, a tab and a value, aligned on a terminal.
func (a *app) writePairs(lines []byte) error {
	if !a.tabular() {
		return a.write(lines)
	}
	t := newTable()
	for line := range strings.Lines(string(lines)) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		t.add(name, value)
	}
	return a.write(t.render())
}

// noteEmpty takes the place of a table without rows.
func noteEmpty[T any](a *app) {
	var row T
	if hinter, ok := any(row).(interface{ whenEmpty() string }); ok {
		a.note("%s", hinter.whenEmpty())
	} else {
		a.note("nothing to list")
	}
}

func (topicRow) whenEmpty() string { return "no topics; create one with 'mortarmq topics create NAME'" }

func (groupRow) whenEmpty() string {
	return "no consumer groups; 'mortarmq sub TOPIC --group NAME' creates one"
}

func (memberRow) whenEmpty() string {
	return "the group has no members; 'mortarmq sub TOPIC --group NAME' joins it"
}

func (letterRow) whenEmpty() string {
	return "no matching dead letters; a message becomes one when it is rejected or has used all its attempts"
}
