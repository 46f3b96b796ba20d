package cli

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

// Table aligns rows for a terminal. It can be rendered in parts: columns only grow, and the header is repeated when one does.
type Table struct {
	header []string // nil: none
	rows   [][]string
	widths []int
	// text marks the columns that have a cell other than a number. The others are right-aligned.
	text []bool
}

// NewTable returns an empty table with this header.
func NewTable(header ...string) *Table { return &Table{header: header} }

// TableOf returns an empty table for rows of the struct type T, with the JSON names as its header, unless a field
// has the tag header:"NAME". A single column has no header.
func TableOf[T any]() *Table {
	t := new(Table)
	for field := range reflect.TypeFor[T]().Fields() {
		if column := field.Tag.Get("column"); column != "-" && column != "pipe" {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			name = strings.ToUpper(strings.ReplaceAll(name, "_", " "))
			t.header = append(t.header, cmp.Or(field.Tag.Get("header"), name))
		}
	}
	if len(t.header) == 1 {
		t.header = nil
	}
	return t
}

var (
	numberCell = regexp.MustCompile(`^-?[0-9.]*( ([KMGTP]i)?B)?$`)
	cellBreaks = strings.NewReplacer("\t", `\t`, "\n", `\n`)
)

// AddColumn extends the header. Call it before the first row.
func (t *Table) AddColumn(name string) { t.header = append(t.header, name) }

// Add appends a row. Control characters are escaped, and an empty cell is shown as "-".
func (t *Table) Add(values ...any) {
	row := make([]string, len(values))
	for i, v := range values {
		row[i] = cmp.Or(cellBreaks.Replace(string(AppendEscaped(nil, fmt.Append(nil, v)))), "-")
	}
	t.rows = append(t.rows, row)
}

// AddStruct appends the columns of a struct, including those with the tag column:"terminal" but not those with
// column:"pipe".
func (t *Table) AddStruct(row any) { t.Add(fieldsExcept(row, "-", "pipe")...) }

// Render returns the rows that were added since the last call.
func (t *Table) Render() []byte {
	rows, before := t.rows, slices.Clone(t.widths)
	t.rows = nil
	if len(rows) == 0 {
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

func (t *Table) renderRow(b *bytes.Buffer, row []string) {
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

// Columns returns the fields of a row for piped output: all except those with the tag column:"-" or column:"terminal".
func Columns(of any) []any { return fieldsExcept(of, "-", "terminal") }

func fieldsExcept(of any, tags ...string) (values []any) {
	row := reflect.ValueOf(of)
	for i := range row.NumField() {
		if !slices.Contains(tags, row.Type().Field(i).Tag.Get("column")) {
			values = append(values, row.Field(i).Interface())
		}
	}
	return values
}

// Render returns structs as a table.
func Render[T any](rows []T) []byte {
	t := TableOf[T]()
	for _, row := range rows {
		t.AddStruct(row)
	}
	return t.Render()
}
