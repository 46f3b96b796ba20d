package ledger

import (
	"encoding/binary"
	"fmt"
)

// The kinds of the items that change a keyed table.
const (
	KindPut Kind = iota + 11
	KindDelete
	KindTrim
)

// MaxChanges is the size in bytes of the largest Changes record that a delivery loop may propose.
const MaxChanges = 4 << 20

// OfTable reports whether items of this kind change a keyed table instead of a cursor.
func (k Kind) OfTable() bool { return k >= KindPut && k <= KindTrim }

// RowChange is the body of a PUT, DELETE or TRIM. Key and Value alias the record.
type RowChange struct {
	Table      TableID
	Key, Value []byte
	Keep       int // for a TRIM, the number of newest rows to keep
}

// Changes builds one ledger record that modifies a book's key-value tables. The changes are applied together and in
// order. The zero value is empty. The methods panic if a table id or a key length is out of range.
type Changes struct {
	buf            []byte
	reservedGrowth [lastTableID]tableGrowth
}

// Put adds a change that sets the value of a key. It copies key and value. Right after the call, the value is the last
// part of the slice that Bytes returns.
func (c *Changes) Put(table TableID, key, value []byte) {
	c.beginKeyedItem(KindPut, table, key)
	c.buf = append(binary.BigEndian.AppendUint32(c.buf, uint32(len(value))), value...)
}

// Delete removes a key, if the table has it.
func (c *Changes) Delete(table TableID, key []byte) { c.beginKeyedItem(KindDelete, table, key) }

// Trim removes the oldest rows until at most keep are left.
func (c *Changes) Trim(table TableID, keep int) {
	c.beginItem(KindTrim, table)
	c.buf = binary.BigEndian.AppendUint32(c.buf, uint32(keep))
}

// Len returns the size of the record in bytes, 0 if it has no changes.
func (c *Changes) Len() int { return len(c.buf) }

// Bytes returns the record. It is valid until the next change.
func (c *Changes) Bytes() []byte { return c.buf }

// Reset empties c and keeps its memory.
func (c *Changes) Reset() { c.buf = c.buf[:0] }

func (c *Changes) beginItem(kind Kind, table TableID) {
	if !table.Valid() {
		panic(fmt.Sprintf("ledger: table id %d is out of range", table))
	}
	if len(c.buf) == 0 {
		c.buf = append(c.buf, recordVersion4)
	}
	c.buf = append(c.buf, byte(kind), byte(table))
}

func (c *Changes) beginKeyedItem(kind Kind, table TableID, key []byte) {
	if len(key) == 0 || len(key) > MaxRowKey {
		panic(fmt.Sprintf("ledger: row key of %d bytes is out of range", len(key)))
	}
	c.beginItem(kind, table)
	c.buf = append(binary.BigEndian.AppendUint16(c.buf, uint16(len(key))), key...)
}

// readRowChange reads a PUT, DELETE or TRIM.
func (d *Decoder) readRowChange(it *Item) bool {
	*it = Item{Kind: Kind(d.unread[0])}
	b, r := d.unread[1:], &it.Row
	ok := len(b) > 0 && TableID(b[0]).Valid()
	if ok {
		r.Table, b = TableID(b[0]), b[1:]
		switch it.Kind {
		case KindPut:
			r.Key, r.Value, b, ok = cutRow(b)
		case KindDelete:
			r.Key, b, ok = cutRowKey(b)
		default:
			if ok = len(b) >= 4; ok {
				r.Keep, b = int(binary.BigEndian.Uint32(b)), b[4:]
			}
		}
	}
	if !ok {
		d.err = fmt.Errorf("%w: %s item of table %d is truncated or out of range", ErrRecord, it.Kind, r.Table)
	}
	d.unread = b
	return ok
}

// cutRowKey reads key_len u16 | key.
func cutRowKey(b []byte) (key, rest []byte, ok bool) {
	if len(b) < 2 {
		return nil, nil, false
	}
	n := int(binary.BigEndian.Uint16(b))
	if n == 0 || n > MaxRowKey || n > len(b)-2 {
		return nil, nil, false
	}
	return b[2 : 2+n], b[2+n:], true
}

// cutRow reads key_len u16 | key | value_len u32 | value.
func cutRow(b []byte) (key, value, rest []byte, ok bool) {
	if key, b, ok = cutRowKey(b); ok {
		value, rest, ok = cutLengthPrefixed(b)
	}
	return key, value, rest, ok
}

// cutLengthPrefixed reads a big-endian uint32 length and that many bytes. It returns those bytes and the rest of b.
func cutLengthPrefixed(b []byte) (value, rest []byte, ok bool) {
	if len(b) < 4 || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, nil, false
	}
	n := 4 + int(binary.BigEndian.Uint32(b))
	return b[4:n], b[n:], true
}
