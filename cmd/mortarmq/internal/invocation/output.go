package invocation

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// PrintRows prints structs as tab-separated lines, as a table on a terminal, or as a JSON array. Scripts rely on the
// order and the JSON names of the fields. Trailing fields tagged column:"-" appear only in JSON.
func PrintRows[T any](inv *Invocation, rows []T) error {
	if inv.JSON {
		if rows == nil {
			rows = []T{} // [], not null
		}
		return inv.PrintJSON(rows)
	}
	if inv.Tabular() {
		if len(rows) == 0 {
			noteEmpty[T](inv)
		}
		return inv.Write(cli.Render(rows))
	}
	var b bytes.Buffer
	for _, r := range rows {
		appendRow(&b, cli.Columns(r))
	}
	return inv.Write(b.Bytes())
}

// PrintRow prints one struct: a line, or a JSON object.
func PrintRow[T any](inv *Invocation, row T) error {
	if inv.JSON {
		return inv.PrintJSON(row)
	}
	return PrintRows(inv, []T{row})
}

func appendRow(b *bytes.Buffer, columns []any) {
	for i, value := range columns {
		if i > 0 {
			b.WriteByte('\t')
		}
		fmt.Fprint(b, value)
	}
	b.WriteByte('\n')
}

// PrintJSON prints v as one line of JSON.
func (inv *Invocation) PrintJSON(v any) error {
	line, err := cli.JSON(v)
	if err != nil {
		return err
	}
	return inv.Write(line)
}

// Write writes to standard output, escaping control characters on a terminal.
func (inv *Invocation) Write(b []byte) error {
	if inv.Terminal {
		b = cli.AppendEscaped(nil, b)
	}
	_, err := inv.Stdout.Write(b)
	return OutputError(err)
}

// ErrReaderGone means that the output pipe was closed. It ends the program without a message.
var ErrReaderGone = errors.New("the reader has closed the pipe")

// OutputError gives the error of a write to standard output its exit code. It returns nil for nil.
func OutputError(err error) error {
	switch {
	case err == nil:
		return nil
	case BrokenPipe(err):
		err = ErrReaderGone
	}
	return exit.With(exit.Local, fmt.Errorf("writing the output: %w", err))
}

// Tabular reports whether results are printed as tables.
func (inv *Invocation) Tabular() bool { return inv.Terminal && !inv.JSON }

// WritePairs prints lines of a name, a tab and a value, aligned on a terminal.
func (inv *Invocation) WritePairs(lines []byte) error {
	if !inv.Tabular() {
		return inv.Write(lines)
	}
	t := cli.NewTable()
	for line := range strings.Lines(string(lines)) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		t.Add(name, value)
	}
	return inv.Write(t.Render())
}

// noteEmpty explains an empty table, with T's WhenEmpty method if it has one.
func noteEmpty[T any](inv *Invocation) {
	var row T
	if hinter, ok := any(row).(interface{ WhenEmpty() string }); ok {
		inv.Note("%s", hinter.WhenEmpty())
	} else {
		inv.Note("nothing to list")
	}
}
