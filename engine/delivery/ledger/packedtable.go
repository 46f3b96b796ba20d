package ledger

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// The ids of the tables that are stored as a PackedTable. The delivery loop defines what
// their values mean.
const (
	// DedupTable holds the ids of the messages that were published with deduplication ("publish once").
	DedupTable TableID = 12
	// CancelTable has bitmaps of cancelled messages.
	CancelTable TableID = 13
)

// The sizes of the values in DedupTable and CancelTable.
const (
	DedupValueBytes  = 21
	CancelValueBytes = 128
)

const (
	packedRowKeyBytes = 2 + 8 + 2 + 16
	topicPrefixBytes  = 2 + 8
	// rowsPerPage is small, because the first change of a page after a snapshot copies it.
	rowsPerPage = 64
	// packedSectionTag is the tag of the snapshot section that holds the packed tables. It is the last section.
	packedSectionTag = 5
)

var errPackedRow = errors.New("a packed table takes only a PUT or DELETE with its own sizes")

// PackedKey is the key of a row in a PackedTable:
//
//	topic u16 | incarnation u64 | partition u16 | name, 16 bytes
type PackedKey [packedRowKeyBytes]byte

// NewPackedKey returns the key of a partition's row.
func NewPackedKey(topic uint16, incarnation uint64, partition uint16, name [16]byte) (k PackedKey) {
	binary.BigEndian.PutUint16(k[0:], topic)
	binary.BigEndian.PutUint64(k[2:], incarnation)
	binary.BigEndian.PutUint16(k[10:], partition)
	copy(k[12:], name[:])
	return k
}

// Topic returns the id and incarnation of the row's topic.
func (k *PackedKey) Topic() (id uint16, incarnation uint64) {
	return binary.BigEndian.Uint16(k[0:]), binary.BigEndian.Uint64(k[2:])
}

// Partition returns the row's partition.
func (k *PackedKey) Partition() uint16 { return binary.BigEndian.Uint16(k[10:]) }

// Name returns the part of the key that distinguishes the rows of one partition. The result aliases k.
func (k *PackedKey) Name() []byte { return k[12:] }

func (k *PackedKey) topicPrefix() [topicPrefixBytes]byte { return [topicPrefixBytes]byte(k[:]) }

// PackedTable is a keyed table for very many rows of one size. Like a Table it holds only committed state, and a
// Changes record modifies it. The delivery loop limits its size.
//
// The rows lie side by side in pages, without pointers for the garbage collector to follow. A snapshot shares the
// pages, which are then copied on write. A new row goes to the end and the last row replaces a deleted one, so the
// order is the same on every node.
type PackedTable struct {
	rowBytes        int
	pages           []rowPage
	indexByKey      map[PackedKey]int32
	rowCountByTopic map[[topicPrefixBytes]byte]int
}

type rowPage struct {
	data               []byte
	sharedWithSnapshot bool // a snapshot refers to data
}

// packedTables holds a book's two packed tables: DedupTable, then CancelTable.
type packedTables [2]PackedTable

func newPackedTables() packedTables {
	return packedTables{
		{rowBytes: packedRowKeyBytes + DedupValueBytes},
		{rowBytes: packedRowKeyBytes + CancelValueBytes},
	}
}

// Packed returns the book's PackedTable with the given id. It returns nil unless id is DedupTable or CancelTable.
func (b *Book) Packed(id TableID) *PackedTable {
	if id != DedupTable && id != CancelTable {
		return nil
	}
	return &b.packedTables[id-DedupTable]
}

// PackedBytes returns the size of the rows of all packed tables.
func (b *Book) PackedBytes() int { return b.packedTables[0].Bytes() + b.packedTables[1].Bytes() }

// Len returns the number of rows.
func (t *PackedTable) Len() int { return len(t.indexByKey) }

// Bytes returns the size of all keys and values.
func (t *PackedTable) Bytes() int { return t.Len() * t.rowBytes }

// TopicLen returns the number of rows that have the topic and incarnation of key.
func (t *PackedTable) TopicLen(key PackedKey) int { return t.rowCountByTopic[key.topicPrefix()] }

// LargestTopic returns the id of the topic that has the most rows, and their number. Of several it returns the lowest.
func (t *PackedTable) LargestTopic() (id uint16, rows int) {
	for prefix, n := range t.rowCountByTopic { // the result does not depend on the order
		if topic := binary.BigEndian.Uint16(prefix[:]); n > rows || (n == rows && topic < id) {
			id, rows = topic, n
		}
	}
	return id, rows
}

// Get returns the value of a key, or nil. The caller borrows it until the table changes.
func (t *PackedTable) Get(key PackedKey) []byte {
	i, ok := t.indexByKey[key]
	if !ok {
		return nil
	}
	return t.row(int(i))[packedRowKeyBytes:]
}

// At returns row i, which the caller borrows until the table changes. A deletion only ever moves a row to a lower
// index. A walk from the last row to the first therefore misses no row, even if the table changes meanwhile.
func (t *PackedTable) At(i int) (key *PackedKey, value []byte) {
	row := t.row(i)
	return (*PackedKey)(row), row[packedRowKeyBytes:]
}

func (t *PackedTable) row(i int) []byte {
	return t.pages[i/rowsPerPage].data[i%rowsPerPage*t.rowBytes:][:t.rowBytes]
}

func (t *PackedTable) writableRow(i int) []byte {
	if page := &t.pages[i/rowsPerPage]; page.sharedWithSnapshot {
		*page = rowPage{data: bytes.Clone(page.data)}
	}
	return t.row(i)
}

func (t *PackedTable) apply(kind Kind, c *RowChange) error {
	switch {
	case len(c.Key) != packedRowKeyBytes:
		return errPackedRow
	case kind == KindDelete:
		t.delete(PackedKey(c.Key))
	case len(c.Key)+len(c.Value) != t.rowBytes:
		return errPackedRow
	default:
		t.put(PackedKey(c.Key), c.Value)
	}
	return nil
}

func (t *PackedTable) makeIndexes(rows int) {
	t.indexByKey, t.rowCountByTopic = make(map[PackedKey]int32, rows), make(map[[topicPrefixBytes]byte]int)
}

func (t *PackedTable) put(key PackedKey, value []byte) {
	if t.indexByKey == nil {
		t.makeIndexes(0)
	}
	i, ok := t.indexByKey[key]
	if !ok {
		i = int32(t.Len())
		if i%rowsPerPage == 0 {
			t.pages = append(t.pages, rowPage{data: make([]byte, rowsPerPage*t.rowBytes)})
		}
		t.indexByKey[key] = i
		t.rowCountByTopic[key.topicPrefix()]++
	}
	row := t.writableRow(int(i))
	copy(row, key[:])
	copy(row[packedRowKeyBytes:], value)
}

func (t *PackedTable) delete(key PackedKey) {
	i, ok := t.indexByKey[key]
	if !ok {
		return
	}
	last := t.Len() - 1
	if last == 0 {
		*t = PackedTable{rowBytes: t.rowBytes} // release the maps, since Go maps never shrink
		return
	}
	moved := t.row(last)
	copy(t.writableRow(int(i)), moved)
	t.indexByKey[PackedKey(moved)] = i
	delete(t.indexByKey, key)
	if last%rowsPerPage == 0 {
		t.pages = slices.Delete(t.pages, len(t.pages)-1, len(t.pages))
	}
	topic := key.topicPrefix()
	t.rowCountByTopic[topic]--
	if t.rowCountByTopic[topic] == 0 {
		delete(t.rowCountByTopic, topic)
	}
}

// zeroCopySnapshotSection returns the snapshot section of the packed tables as a list of byte slices, or nil if there
// are no rows. It marks the pages as shared, so the slices never change. For each table that has rows, in the order of
// the ids, the section's body has:
//
//	table u8 | rows u32, then for each row: key | value
func (p *packedTables) zeroCopySnapshotSection() [][]byte {
	pages := len(p[0].pages) + len(p[1].pages)
	if pages == 0 {
		return nil
	}
	parts, bodyBytes := make([][]byte, 1, 1+len(p)+pages), 0
	for i := range p {
		t := &p[i]
		if t.Len() == 0 {
			continue
		}
		header := binary.BigEndian.AppendUint32([]byte{byte(DedupTable) + byte(i)}, uint32(t.Len()))
		parts = append(parts, header)
		bodyBytes += len(header) + t.Bytes()
		for n := range t.pages {
			t.pages[n].sharedWithSnapshot = true
			parts = append(parts, t.pages[n].data[:min(rowsPerPage, t.Len()-n*rowsPerPage)*t.rowBytes])
		}
	}
	parts[0] = binary.BigEndian.AppendUint32([]byte{packedSectionTag}, uint32(bodyBytes))
	return parts
}

func (b *Book) loadPackedTables(data []byte) error {
	for previous := TableID(0); len(data) > 0; {
		if len(data) < 5 {
			return errors.New("a table's header is truncated")
		}
		id, rows := TableID(data[0]), binary.BigEndian.Uint32(data[1:])
		t := b.Packed(id)
		if id <= previous || t == nil || rows == 0 {
			return fmt.Errorf("table %d is empty, out of order or not packed", id)
		}
		previous, data = id, data[5:]
		if t.Len() == 0 {
			t.makeIndexes(min(int(rows), len(data)/t.rowBytes)) // growing a large map would slow the start
		}
		for i := range rows {
			if len(data) >= t.rowBytes {
				t.put(PackedKey(data), data[packedRowKeyBytes:t.rowBytes])
			}
			if t.Len() != int(i)+1 {
				return fmt.Errorf("row %d of table %d is truncated or repeats a key", i+1, id)
			}
			data = data[t.rowBytes:]
		}
	}
	return nil
}
