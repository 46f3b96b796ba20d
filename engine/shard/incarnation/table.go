// Package incarnation tells apart the topics that have held the same 16-bit id.
//
// The first topic with an id has incarnation 0. A later topic's incarnation is the id of the metadata mutation that
// released the topic id for reuse. The metadata and every journal each keep a Table. A topic's metadata applies to a
// journal only if both tables have the same incarnation for it.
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
	ranges []idRange // ascending; adjacent ranges with the same incarnation are merged
}

type idRange struct {
	first, last uint16
	incarnation uint64
}

const encodedRangeBytes = 2 + 2 + 8

// Empty reports whether every id has incarnation 0, which means that no id has been released for reuse.
func (t Table) Empty() bool { return len(t.ranges) == 0 }

// Equal reports whether the tables agree on every id.
func (t Table) Equal(other Table) bool { return slices.Equal(t.ranges, other.ranges) }

// Of returns the incarnation of an id.
func (t Table) Of(id uint16) uint64 {
	i := sort.Search(len(t.ranges), func(i int) bool { return t.ranges[i].last >= id })
	if i == len(t.ranges) || t.ranges[i].first > id {
		return 0
	}
	return t.ranges[i].incarnation
}

// Newest returns the highest incarnation. If two different tables come from the same metadata log, the more recent
// table returns the higher value.
func (t Table) Newest() (newest uint64) {
	for _, r := range t.ranges {
		newest = max(newest, r.incarnation)
	}
	return newest
}

// endID returns the id after the highest one with a non-zero incarnation, or 0 if there is none.
func (t Table) endID() int {
	if t.Empty() {
		return 0
	}
	return int(t.ranges[len(t.ranges)-1].last) + 1
}

// With returns a copy in which the given ids have new incarnations.
func (t Table) With(changes map[uint16]uint64) Table {
	end := t.endID()
	for id := range changes {
		end = max(end, int(id)+1)
	}
	var ranges []idRange
	for i := range end {
		id := uint16(i)
		value, changed := changes[id]
		if !changed {
			value = t.Of(id)
		}
		switch n := len(ranges) - 1; {
		case value == 0:
		case n >= 0 && ranges[n].last == id-1 && ranges[n].incarnation == value:
			ranges[n].last = id
		default:
			ranges = append(ranges, idRange{id, id, value})
		}
	}
	return Table{ranges}
}

// Diff returns, in ascending order, the ids on which the tables disagree.
func (t Table) Diff(other Table) (ids []uint16) {
	for i := range max(t.endID(), other.endID()) {
		if id := uint16(i); t.Of(id) != other.Of(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Append appends the table's encoding to dst. The encoding takes at most 768 KiB:
//
//	range count u16, then for each range: first id u16, last id u16, incarnation u64
func (t Table) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(t.ranges)))
	for _, r := range t.ranges {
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
	if len(b) < n*encodedRangeBytes {
		return Table{}, nil, ErrMalformed
	}
	var prev idRange
	for range n {
		r := idRange{binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:]), binary.BigEndian.Uint64(b[4:])}
		mergeable := r.first == prev.last+1 && r.incarnation == prev.incarnation
		if r.first <= prev.last || r.last < r.first || r.incarnation == 0 || r.incarnation > math.MaxInt64 ||
			mergeable {
			return Table{}, nil, ErrMalformed
		}
		t.ranges, prev, b = append(t.ranges, r), r, b[encodedRangeBytes:]
	}
	return t, b, nil
}
