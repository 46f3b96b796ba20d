package invocation

import (
	"bytes"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// tablePage is how many streamed rows are buffered to size the columns.
const tablePage = 256

// RowWriter streams rows in the formats of PrintRows.
type RowWriter[T any] struct {
	inv   *Invocation
	rows  int
	table *cli.Table // on a terminal
}

// NewRowWriter returns a writer that the caller finishes with End.
func NewRowWriter[T any](inv *Invocation) *RowWriter[T] {
	w := &RowWriter[T]{inv: inv}
	if inv.Tabular() {
		w.table = cli.TableOf[T]()
	}
	return w
}

// Row prints or buffers a row. If T has an ExtraColumn method, it may add a column outside JSON.
func (w *RowWriter[T]) Row(r T) error {
	columns := cli.Columns(r)
	if wide, ok := any(r).(interface {
		ExtraColumn(terminal bool) (name, value string)
	}); ok {
		if name, value := wide.ExtraColumn(w.table != nil); name != "" {
			if columns = append(columns, value); w.table != nil && w.rows == 0 {
				w.table.AddColumn(name)
			}
		}
	}
	if w.table != nil {
		w.table.Add(columns...)
		w.rows++
		if w.rows%tablePage != 0 {
			return nil
		}
		return w.Flush()
	}
	var b bytes.Buffer
	if w.inv.JSON {
		if w.rows == 0 {
			b.WriteByte('[')
		} else {
			b.WriteByte(',')
		}
		line, err := cli.JSON(r)
		if err != nil {
			return err
		}
		b.Write(line[:len(line)-1]) // without the newline
	} else {
		appendRow(&b, columns)
	}
	w.rows++
	return w.inv.Write(b.Bytes())
}

// Flush prints the buffered rows of a table.
func (w *RowWriter[T]) Flush() error {
	if w.table == nil {
		return nil
	}
	return w.inv.Write(w.table.Render())
}

// End completes the output.
func (w *RowWriter[T]) End() error {
	switch {
	case w.table != nil && w.rows == 0:
		noteEmpty[T](w.inv)
		return nil
	case !w.inv.JSON:
		return w.Flush()
	case w.rows == 0:
		return w.inv.Write([]byte("[]\n"))
	default:
		return w.inv.Write([]byte("]\n"))
	}
}
