package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// list is an array in JSON, and one column otherwise.
type list []string

func (l list) String() string { return cmp.Or(strings.Join(l, ","), "-") }

// MarshalJSON implements json.Marshaler. It never writes null.
func (l list) MarshalJSON() ([]byte, error) { return json.Marshal(append([]string{}, l...)) }

// oneCell keeps a text within its column of piped output.
var oneCell = strings.NewReplacer("\t", " ", "\n", " ")

// printRows prints structs as a table, as lines of tab-separated fields, or as a JSON array. whenEmpty takes the place
// of an empty table.
func printRows[T any](a *app, rows []T, whenEmpty string) error {
	if a.json {
		return a.printJSON(append([]T{}, rows...))
	}
	if a.terminal {
		if len(rows) == 0 {
			a.note("%s", whenEmpty)
		}
		return a.write(cli.Render(rows))
	}
	var b bytes.Buffer
	for _, row := range rows {
		var cells []string
		for _, value := range cli.Columns(row) {
			cells = append(cells, cmp.Or(oneCell.Replace(fmt.Sprint(value)), "-"))
		}
		b.WriteString(strings.Join(cells, "\t") + "\n")
	}
	return a.write(b.Bytes())
}

// printRow prints one struct, as an object in JSON.
func printRow[T any](a *app, row T) error {
	if a.json {
		return a.printJSON(row)
	}
	return printRows(a, []T{row}, "")
}

func (a *app) printJSON(v any) error {
	line, err := cli.JSON(v)
	if err != nil {
		return err
	}
	return a.write(line)
}

func (a *app) write(b []byte) error {
	if a.terminal {
		b = cli.AppendEscaped(nil, b)
	}
	if _, err := a.stdout.Write(b); err != nil {
		return fmt.Errorf("writing the output: %w", err)
	}
	return nil
}

// note writes to standard error.
func (a *app) note(format string, args ...any) {
	fmt.Fprintf(a.stderr, "mortarctl: %s\n", cli.EscapeFor(a.stderr, cli.EscapeControls(fmt.Sprintf(format, args...))))
}
