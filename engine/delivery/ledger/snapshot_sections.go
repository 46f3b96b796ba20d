package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// snapshotSection is a part of a snapshot after the cursors. Sections without content are not written.
type snapshotSection struct {
	tag        byte
	appendBody func(b *Book, dst []byte) []byte
	loadBody   func(b *Book, body []byte) error
}

// snapshotSections are ordered by tag. Tags are never reused.
var snapshotSections = []snapshotSection{
	{1, (*Book).appendTables, (*Book).loadTables},
	{2, (*Book).appendSkippedCounts, (*Book).loadSkippedCounts},
	{4, (*Book).appendSpans, (*Book).loadSpans},
	{packedSectionTag, nil, (*Book).loadPackedTables}, // SplitSnapshot writes this section itself
}

const sectionHeaderBytes = 1 + 4

func (b *Book) appendSections(dst []byte) []byte {
	for _, s := range snapshotSections {
		if s.appendBody == nil {
			continue
		}
		start := len(dst)
		dst = s.appendBody(b, append(dst, s.tag, 0, 0, 0, 0))
		if n := len(dst) - start - sectionHeaderBytes; n > 0 {
			binary.BigEndian.PutUint32(dst[start+1:], uint32(n))
		} else {
			dst = dst[:start]
		}
	}
	return dst
}

// loadSections loads the known sections, and returns the bytes that follow them.
func (b *Book) loadSections(data []byte) ([]byte, error) {
	if len(data) == 0 {
		return nil, fmt.Errorf("%w: snapshot ends before its sections", ErrRecord)
	}
	for _, s := range snapshotSections {
		if len(data) == 0 || data[0] != s.tag {
			continue
		}
		body, rest, ok := cutLengthPrefixed(data[1:])
		if !ok || len(body) == 0 {
			return nil, fmt.Errorf("%w: snapshot ends within section %d", ErrRecord, s.tag)
		}
		if err := s.loadBody(b, body); err != nil {
			return nil, fmt.Errorf("%w: snapshot section %d: %w", ErrRecord, s.tag, err)
		}
		data = rest
	}
	return data, nil
}

// appendTables writes, for each table that has rows and in the order of the ids:
//
//	table u8 | rows u32, then oldest first: key_len u16 | key | value_len u32 | value
func (b *Book) appendTables(dst []byte) []byte {
	for i := range b.tables {
		t := &b.tables[i]
		if t.Len() == 0 {
			continue
		}
		dst = binary.BigEndian.AppendUint32(append(dst, byte(i+1)), uint32(t.Len()))
		for key, value := range t.All() {
			dst = append(binary.BigEndian.AppendUint16(dst, uint16(len(key))), key...)
			dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
		}
	}
	return dst
}

func (b *Book) loadTables(data []byte) error {
	for previous := TableID(0); len(data) > 0; {
		if len(data) < 5 {
			return errors.New("a table's header is truncated")
		}
		id, rows := TableID(data[0]), binary.BigEndian.Uint32(data[1:])
		if id <= previous || id > lastTableID || b.Packed(id) != nil || rows == 0 {
			return fmt.Errorf("table %d is empty, out of order or out of range", id)
		}
		previous, data = id, data[5:]
		t := b.Table(id)
		for i := range rows {
			key, value, rest, ok := cutRow(data)
			if ok {
				t.put(key, value)
			}
			if t.Len() != int(i)+1 {
				return fmt.Errorf("row %d of table %d is truncated or repeats a key", i+1, id)
			}
			data = rest
		}
	}
	return nil
}
