package wal

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Fragment is one node's copy of a record that touches a damaged block, and says which of its bytes lie in intact
// blocks. Nodes lay out their segments differently, so blocks cannot be exchanged, but fragments can be combined.
type Fragment struct {
	// Sequence is the record's first sequence.
	Sequence Sequence

	data []byte
	// intact has the ranges of data that a block checksum has verified, in order and not adjacent.
	intact []byteRange
}

type byteRange struct{ from, to int }

// recordChecksumEndOffset is where a record's length and checksum end.
const recordChecksumEndOffset = 8

// checksumVerified reports whether the record's length and checksum are known to be the ones that were written at its
// place. A checksum alone would also pass for a record that the disk has misplaced.
func (f *Fragment) checksumVerified() bool {
	return len(f.intact) > 0 && f.intact[0].from == 0 && f.intact[0].to >= recordChecksumEndOffset
}

// Record returns the encoded record, or nil unless its checksum lies in an intact block and matches. f may be nil.
func (f *Fragment) Record() []byte {
	var r Record
	if f == nil || !f.checksumVerified() {
		return nil
	}
	if n, err := DecodeRecord(f.data, &r); err != nil || n != len(f.data) || r.Sequence != f.Sequence {
		return nil
	}
	return f.data
}

// Combine returns a fragment with the intact bytes of both copies, and newer's bytes elsewhere. It changes neither.
// f may be nil or of another record.
func (f *Fragment) Combine(newer *Fragment) *Fragment {
	switch {
	case f == nil || f.Sequence != newer.Sequence:
		return newer
	case len(f.data) != len(newer.data) && f.checksumVerified() && !newer.checksumVerified():
		return f
	case len(f.data) != len(newer.data):
		return newer
	}
	sum := &Fragment{Sequence: f.Sequence, data: slices.Clone(newer.data)}
	for _, source := range []*Fragment{f, newer} {
		for _, r := range source.intact {
			copy(sum.data[r.from:r.to], source.data[r.from:])
		}
	}
	ranges := slices.Concat(f.intact, newer.intact)
	slices.SortFunc(ranges, func(a, b byteRange) int { return a.from - b.from })
	for _, r := range ranges {
		sum.markIntact(r)
	}
	return sum
}

// markIntact adds a range that begins no earlier than the last one.
func (f *Fragment) markIntact(r byteRange) {
	if n := len(f.intact); n > 0 && r.from <= f.intact[n-1].to {
		f.intact[n-1].to = max(f.intact[n-1].to, r.to)
	} else if r.from < r.to {
		f.intact = append(f.intact, r)
	}
}

// Encode returns the fragment for another node: n u32, n times from u32 and to u32, and the record's bytes.
func (f *Fragment) Encode() []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(len(f.intact)))
	for _, r := range f.intact {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, uint32(r.from)), uint32(r.to))
	}
	return append(b, f.data...)
}

var errMalformedFragment = errors.New("malformed fragment of a record")

// DecodeFragment reverses Fragment.Encode. b is borrowed.
func DecodeFragment(seq Sequence, b []byte) (*Fragment, error) {
	if len(b) < 4 {
		return nil, errMalformedFragment
	}
	start := 4 + 8*int64(binary.BigEndian.Uint32(b))
	size := int64(len(b)) - start
	if size < format.RecordHeaderLen || size > format.MaxRecordLen {
		return nil, errMalformedFragment
	}
	f, end := &Fragment{Sequence: seq, data: slices.Clone(b[start:])}, int64(-1)
	for pair := range slices.Chunk(b[4:start], 8) {
		from, to := int64(binary.BigEndian.Uint32(pair)), int64(binary.BigEndian.Uint32(pair[4:]))
		if from <= end || to <= from || to > size {
			return nil, errMalformedFragment
		}
		f.intact, end = append(f.intact, byteRange{int(from), int(to)}), to
	}
	return f, nil
}
