package format

import (
	"slices"
	"sort"
)

// A partial index has holes: runs of blocks whose sums are unknown, and whose entries may be missing. It lets a crash
// cost a scan of the holes instead of the whole segment.

// Partial reports whether the index may have holes.
func (x *SegIndex) Partial() bool { return x.From > SegmentHeaderLen }

// entriesBefore counts the entries that begin before off.
func (x *SegIndex) entriesBefore(off int64) int {
	return sort.Search(len(x.Entries), func(i int) bool { return int64(x.Entries[i].Offset) >= off })
}

// Resized returns a partial copy of the index for a segment of length bytes. Everything after the whole blocks that
// both lengths share is a hole.
func (x *SegIndex) Resized(length int64) *SegIndex {
	n := sort.Search(len(x.Entries), func(i int) bool { return x.Entries[i].end() > length })
	sums := make([]uint64, (length+IndexBlock-1)/IndexBlock)
	copy(sums[:min(length, x.Covered)/IndexBlock], x.Sums)
	return &SegIndex{Entries: slices.Clone(x.Entries[:n]), Sums: sums, Covered: length, From: length}
}

// IndexHole is a hole, with the range of whole records that a scan must read to fill it.
type IndexHole struct {
	// Start is the first of the records, or zero for the start of the file. EndOffset follows the last.
	Start     IndexEntry
	EndOffset int64

	firstBlock, endBlock int
}

// FirstHole returns the first hole, if there is one.
func (x *SegIndex) FirstHole() (h IndexHole, ok bool) {
	first := slices.Index(x.Sums, 0)
	if first < 0 {
		return h, false
	}
	h = IndexHole{EndOffset: x.Covered, firstBlock: first, endBlock: first}
	for h.endBlock < len(x.Sums) && x.Sums[h.endBlock] == 0 {
		h.endBlock++
	}
	if n := x.entriesBefore(int64(first) * IndexBlock); n > 0 {
		h.Start = x.Entries[n-1]
	}
	if n := x.entriesBefore(int64(h.endBlock) * IndexBlock); n < len(x.Entries) {
		h.EndOffset = int64(x.Entries[n].Offset)
	}
	return h, true
}

// Fill closes a hole with the index that a scan of its range has built.
func (x *SegIndex) Fill(h IndexHole, scanned *SegIndex) {
	from, to := x.entriesBefore(int64(h.Start.Offset)), x.entriesBefore(h.EndOffset)
	x.Entries = slices.Replace(x.Entries, from, to, scanned.Entries...)
	copy(x.Sums[h.firstBlock:h.endBlock], scanned.Sums[h.firstBlock:])
}
