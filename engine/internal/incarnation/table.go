// Package incarnation tells apart the topics that have held the same 16-bit id.
//
// The first topic with an id has incarnation 0. A later one has the id of the metadata mutation that released its id for reuse. The metadata
// and every journal each keep a Table; the metadata's word about a topic applies to a journal only where the two agree.
package incarnation

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sort"
)

// Table maps topic ids to incarnations. It is immutable, so goroutines may share it. The zero value maps every id to 0.
type Table struct {
	runs []run // ascending, and as long as possible
}

type run struct {
	first, last uint16
	incarnation uint64
}

const runLen = 2 + 2 + 8

// Empty reports whether no id has been released.
func (t Table) Empty() bool { return len(t.runs) == 0 }

// Equal reports whether the tables agree on every id.
func (t Table) Equal(other Table) bool { return slices.Equal(t.runs, other.runs) }

// Of returns the incarnation of an id.
func (t Table) Of(id uint16) uint64 {
	i := sort.Search(len(t.runs), func(i int) bool { return t.runs[i].last >= id })
	if i == len(t.runs) || t.runs[i].first > id {
		return 0
	}
	return t.runs[i].incarnation
}

// Newest returns the highest incarnation. Of two tables from one metadata log, the later has the higher value.
func (t Table) Newest() (newest uint64) {
	for _, r := range t.runs {
		newest = max(newest, r.incarnation)
	}
	return newest
}

// end returns the id after the last one that has an incarnation.
func (t Table) end() int {
	if t.Empty() {
		return 0
	}
	return int(t.runs[len(t.runs)-1].last) + 1
}

// With returns a copy in which the given ids have new incarnations.
func (t Table) With(changes map[uint16]uint64) Table {
	end := t.end()
	for id := range changes {
		end = max(end, int(id)+1)
	}
	var runs []run
	for i := range end {
		id := uint16(i)
		value, changed := changes[id]
		if !changed {
			value = t.Of(id)
		}
		switch n := len(runs) - 1; {
		case value == 0:
		case n >= 0 && runs[n].last == id-1 && runs[n].incarnation == value:
			runs[n].last = id
		default:
			runs = append(runs, run{id, id, value})
		}
	}
	return Table{runs}
}

// Diff returns, in ascending order, the ids on which the tables disagree.
func (t Table) Diff(other Table) (ids []uint16) {
	for i := range max(t.end(), other.end()) {
		if id := uint16(i); t.Of(id) != other.Of(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Append appends the encoding, which is at most 768 KiB:
//
//	runs u16, each: first id u16, last id u16, incarnation u64
func (t Table) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(t.runs)))
	for _, r := range t.runs {
		dst = binary.BigEndian.AppendUint16(dst, r.first)
		dst = binary.BigEndian.AppendUint16(dst, r.last)
		dst = binary.BigEndian.AppendUint64(dst, r.incarnation)
	}
	return dst
}

// ErrMalformed is returned for bytes that Append cannot have written.
var ErrMalformed = errors.New("malformed table of topic incarnations")

// Decode reads a table from the start of b and returns the bytes after it.
func Decode(b []byte) (t Table, rest []byte, err error) {
	if len(b) < 2 {
		return Table{}, nil, ErrMalformed
	}
	n, b := int(binary.BigEndian.Uint16(b)), b[2:]
	if len(b) < n*runLen {
		return Table{}, nil, ErrMalformed
	}
	var prev run
	for range n {
		r := run{binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:]), binary.BigEndian.Uint64(b[4:])}
		mergeable := r.first == prev.last+1 && r.incarnation == prev.incarnation
		if r.first <= prev.last || r.last < r.first || r.incarnation == 0 || r.incarnation > math.MaxInt64 || mergeable {
			return Table{}, nil, ErrMalformed
		}
		t.runs, prev, b = append(t.runs, r), r, b[runLen:]
	}
	return t, b, nil
}
