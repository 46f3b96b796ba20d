package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
)

// TableID names one of a book's keyed tables, from 1 on. The feature that owns a table declares its id.
type TableID uint8

// lastTableID is the highest valid TableID. It is raised when a feature level adds a table.
const lastTableID = 16

// Valid reports whether a book has a table with this id.
func (id TableID) Valid() bool { return id >= 1 && id <= lastTableID }

// Bounds of the keyed tables. Rows and bytes are counted per table and book; bytes are those of keys and values.
const (
	MaxRowKey     = 1024
	MaxTableRows  = 1 << 20
	MaxTableBytes = 128 << 20
)

// ErrTableFull is matched by the error of Book.Reserve.
var ErrTableFull = errors.New("ledger table is full")

// Table maps keys to values. It holds only committed state: Book.Apply modifies it with the items of a Changes record.
// Rows keep the order in which their keys were inserted, which is the same on every node.
type Table struct {
	rows           map[string]*tableRow
	oldest, newest *tableRow
	sizeBytes      int
	reservedGrowth tableGrowth
	onRowChanged   func(key string, value []byte)
	onProgress     progressFunc
}

type tableRow struct {
	key          string
	value        []byte
	older, newer *tableRow
}

// tableGrowth is an upper bound of what uncommitted changes add to a table.
type tableGrowth struct{ rowCount, bytes int }

// Table returns a table of the book. It is empty until something is put into it. For DedupTable and CancelTable, use
// Packed.
func (b *Book) Table(id TableID) *Table { return &b.tables[id-1] }

// Watch registers f to be called after every change of a row, including those that Load makes. value is nil for a
// deletion.
func (t *Table) Watch(f func(key string, value []byte)) { t.onRowChanged = f }

// Len returns the number of rows.
func (t *Table) Len() int { return len(t.rows) }

// Bytes returns the size of all keys and values.
func (t *Table) Bytes() int { return t.sizeBytes }

// Get returns the value of a key. Values are never modified, so the caller may keep it.
func (t *Table) Get(key []byte) (value []byte, ok bool) {
	if r := t.rows[string(key)]; r != nil {
		return r.value, true
	}
	return nil, false
}

// All yields the rows, oldest first. Replacing a value does not move its row.
func (t *Table) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for r := t.oldest; r != nil && yield(r.key, r.value); {
			t.onProgress.report()
			r = r.newer
		}
	}
}

// put copies key and value.
func (t *Table) put(key, value []byte) {
	r := t.rows[string(key)]
	if r == nil {
		if t.rows == nil {
			t.rows = make(map[string]*tableRow)
		}
		r = &tableRow{key: string(key), older: t.newest}
		if t.newest == nil {
			t.oldest = r
		} else {
			t.newest.newer = r
		}
		t.rows[r.key], t.newest = r, r
		t.sizeBytes += len(key)
	}
	t.sizeBytes += len(value) - len(r.value)
	r.value = bytes.Clone(value)
	if t.onRowChanged != nil {
		t.onRowChanged(r.key, r.value)
	}
}

func (t *Table) remove(r *tableRow) {
	if r.older == nil {
		t.oldest = r.newer
	} else {
		r.older.newer = r.newer
	}
	if r.newer == nil {
		t.newest = r.older
	} else {
		r.newer.older = r.older
	}
	t.sizeBytes -= len(r.key) + len(r.value)
	delete(t.rows, r.key)
	if t.onRowChanged != nil {
		t.onRowChanged(r.key, nil)
	}
}

func (t *Table) delete(key []byte) {
	if r := t.rows[string(key)]; r != nil {
		t.remove(r)
	}
}

func (t *Table) apply(kind Kind, c *RowChange) {
	switch kind {
	case KindPut:
		t.put(c.Key, c.Value)
	case KindDelete:
		t.delete(c.Key)
	default:
		for len(t.rows) > c.Keep {
			t.remove(t.oldest)
		}
	}
}

// Reserve reserves table space for the changes in c, before they are proposed. If they could exceed a table's limits,
// it instead returns an error that names the table. Deletions free space only once they are applied. Call Release when
// c has been applied or refused.
func (b *Book) Reserve(c *Changes) error {
	var it Item
	for d := NewDecoder(c.buf); d.Next(&it); {
		if it.Kind != KindPut || b.Packed(it.Row.Table) != nil {
			continue
		}
		g := &c.reservedGrowth[it.Row.Table-1]
		if old, ok := b.Table(it.Row.Table).Get(it.Row.Key); ok {
			g.bytes += max(len(it.Row.Value)-len(old), 0)
		} else {
			g.rowCount++
			g.bytes += len(it.Row.Key) + len(it.Row.Value)
		}
	}
	var err error
	for i, g := range c.reservedGrowth {
		t := &b.tables[i]
		t.reservedGrowth.rowCount += g.rowCount
		t.reservedGrowth.bytes += g.bytes
		if g != (tableGrowth{}) && (t.Len()+t.reservedGrowth.rowCount > MaxTableRows ||
			t.sizeBytes+t.reservedGrowth.bytes > MaxTableBytes) {
			err = fmt.Errorf("%w: table %d is limited to %d rows and %d bytes", ErrTableFull, i+1, MaxTableRows,
				MaxTableBytes)
		}
	}
	if err != nil {
		b.Release(c)
	}
	return err
}

// Release undoes Reserve.
func (b *Book) Release(c *Changes) {
	for i, g := range c.reservedGrowth {
		b.tables[i].reservedGrowth.rowCount -= g.rowCount
		b.tables[i].reservedGrowth.bytes -= g.bytes
	}
	clear(c.reservedGrowth[:])
}
