package txnrange

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// A page is a control record, stored in a partition, that holds some of that partition's aborted ranges and references
// to earlier pages. Pages thus form trees. A root is a page that no other page refers to. One row of rangeTable lists a
// partition's roots. These are the layouts of a page and of that row:
//
//	page       kind u8 = 1 | children u8 | reference ... | range ...
//	reference  height u8 | first u64 | last u64 | at u64
//	range      producer u64 | first u64 | last u64
//
//	key        topic u16 | partition u16 | incarnation u64 | kind u8 = 1
//	value      reference ...
const (
	pageKind      = 1
	pageHeaderLen = 2
	pageRefLen    = 1 + 8 + 8 + 8
	pagedRangeLen = 8 + 8 + 8
	rootsKeyLen   = partitionKeyLen + 1
	// pageSeqBytesFromEnd is the offset of a reference's last field, the page's sequence, counted back from the
	// reference's end.
	pageSeqBytesFromEnd = 8
)

// pageRef refers to the page that is stored at a sequence. Its span is the interval of sequences that encloses the
// aborted ranges of that page and of all pages below it in the tree.
type pageRef struct {
	seqInterval
	storedAtSeq wal.Sequence
	treeHeight  uint8
}

// pagedRange is an aborted range in a page. producerID is the id that its records carry.
type pagedRange struct {
	producerID uint64
	seqInterval
}

// page is a decoded page. It has at least one range. Its children are in the order in which they were written.
type page struct {
	children []pageRef
	ranges   []pagedRange
}

func rootsKey(p kafkatxn.Partition) []byte { return append(partitionKey(p), pageKind) }

// newPage returns the next page of a partition, and the pages that remain roots beside it. A root is a page that no
// other page refers to. If the newest fanOut roots have the same tree height, they become the new page's children.
// That keeps the number of roots logarithmic in the number of pages.
func newPage(roots []pageRef, ranges []pagedRange, fanOut int) (_ page, others []pageRef) {
	if n := len(roots) - fanOut; n >= 0 && roots[n].treeHeight == roots[len(roots)-1].treeHeight {
		return page{roots[n:], ranges}, slices.Clone(roots[:n])
	}
	return page{nil, ranges}, slices.Clone(roots)
}

// enclosingSpan returns the smallest interval of sequences that includes all the ranges. There must be at least one
// range.
func enclosingSpan(ranges []pagedRange) seqInterval {
	s := ranges[0].seqInterval
	for _, r := range ranges {
		s = s.extendedBy(r.seqInterval)
	}
	return s
}

func (pg page) ref(at wal.Sequence) pageRef {
	ref := pageRef{seqInterval: enclosingSpan(pg.ranges), storedAtSeq: at}
	for _, c := range pg.children {
		ref.seqInterval, ref.treeHeight = ref.extendedBy(c.seqInterval), max(ref.treeHeight, c.treeHeight+1)
	}
	return ref
}

func (pg page) encode() []byte {
	b := make([]byte, 0, pageHeaderLen+len(pg.children)*pageRefLen+len(pg.ranges)*pagedRangeLen)
	b = appendRefs(append(b, pageKind, byte(len(pg.children))), pg.children)
	for _, r := range pg.ranges {
		b = appendSpan(binary.BigEndian.AppendUint64(b, r.producerID), r.seqInterval)
	}
	return b
}

// decodePage decodes b. It returns false if b is malformed, or is not the page that ref describes.
func decodePage(b []byte, ref pageRef) (pg page, ok bool) {
	if len(b) < pageHeaderLen || b[0] != pageKind {
		return pg, false
	}
	n := pageHeaderLen + int(b[1])*pageRefLen
	if len(b) <= n || (len(b)-n)%pagedRangeLen != 0 {
		return pg, false
	}
	pg.children, ok = decodeRefs(b[pageHeaderLen:n])
	pg.ranges = make([]pagedRange, 0, (len(b)-n)/pagedRangeLen)
	for item := range slices.Chunk(b[n:], pagedRangeLen) {
		r := pagedRange{binary.BigEndian.Uint64(item), decodeSpan(item[8:])}
		pg.ranges, ok = append(pg.ranges, r), ok && r.first <= r.last
	}
	cyclic := slices.ContainsFunc(pg.children, func(c pageRef) bool { return c.storedAtSeq >= ref.storedAtSeq })
	return pg, ok && !cyclic && pg.ref(ref.storedAtSeq) == ref
}

func appendRefs(b []byte, refs []pageRef) []byte {
	for _, r := range refs {
		b = binary.BigEndian.AppendUint64(appendSpan(append(b, r.treeHeight), r.seqInterval), uint64(r.storedAtSeq))
	}
	return b
}

func decodeRefs(b []byte) (refs []pageRef, ok bool) {
	for ; len(b) >= pageRefLen; b = b[pageRefLen:] {
		r := pageRef{decodeSpan(b[1:]), wal.Sequence(binary.BigEndian.Uint64(b[pageRefLen-pageSeqBytesFromEnd:])), b[0]}
		if r.first == 0 || r.first > r.last || r.last > r.storedAtSeq || r.storedAtSeq < lastPageSequence(refs) {
			return nil, false
		}
		refs = append(refs, r)
	}
	return refs, len(b) == 0
}

// lastPageSequence returns the sequence of the last page, or 0.
func lastPageSequence(refs []pageRef) wal.Sequence {
	if len(refs) == 0 {
		return 0
	}
	return refs[len(refs)-1].storedAtSeq
}

func appendSpan(b []byte, s seqInterval) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(s.first)), uint64(s.last))
}

func decodeSpan(b []byte) seqInterval {
	return seqInterval{wal.Sequence(binary.BigEndian.Uint64(b)), wal.Sequence(binary.BigEndian.Uint64(b[8:]))}
}
