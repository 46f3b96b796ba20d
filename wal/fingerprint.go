package wal

import (
	"encoding/binary"
	"sort"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A segment has two checksums, and neither replaces the other. A record's CRC comes from its producer, so it also
// covers the time before the record was written, but it matches wherever the record lies. A block's checksum detects
// intact records that belong elsewhere, but it is three times slower to compute.
//
// A block's fingerprint is a hash of the offsets, lengths and CRCs of the records that begin in it. If it matches,
// those are the right records, and their CRCs alone verify them. Fingerprints exist only in memory. They come from the
// writer, or from a read that has checked both checksums. A mismatch proves nothing: both checksums then decide.

const (
	// recordMarkLen is the length of a record's mark: its first bytes, which hold its length and CRC.
	recordMarkLen = 8
	// minFingerprintWindow is the smallest read that uses fingerprints. They seldom cover its first and last block.
	minFingerprintWindow = 3 * format.IndexBlock
	// maxRecordsPerBlock is how many records a block may have for its fingerprint to be used. Decoding more costs more
	// than the block's checksum, and a read may need only a few of them.
	maxRecordsPerBlock = 256
)

// hashMark returns what the record at off adds to its block's fingerprint.
func hashMark(off int64, mark uint64) uint32 {
	const odd = 0x9e3779b97f4a7c15
	h := (mark ^ uint64(off)*odd) * odd
	return uint32((h ^ h>>32) * odd >> 32)
}

// blockEnd returns the end of the index block that holds off.
func blockEnd(off int64) int64 { return off&^(format.IndexBlock-1) + format.IndexBlock }

// fingerprintAt returns the fingerprint of the block that holds off, or 0 if it is unknown.
func (seg *segment) fingerprintAt(off int64) uint32 {
	if block := int(off / format.IndexBlock); block < len(seg.fingerprints) {
		return seg.fingerprints[block]
	}
	return 0
}

// addFingerprint adds to the fingerprint of the block that holds off. Only open files have any, which bounds their
// memory.
func (seg *segment) addFingerprint(off int64, hash uint32) {
	if seg.fd < 0 {
		return
	}
	block := int(off / format.IndexBlock)
	if n := block + 1 - len(seg.fingerprints); n > 0 {
		seg.fingerprints = append(seg.fingerprints, make([]uint32, n)...)
	}
	seg.fingerprints[block] += hash
}

// fingerprintRun adds records that will be written at off.
func (seg *segment) fingerprintRun(records []byte, off int64) {
	w := segmentWindow{seg: seg, data: records, start: off}
	for off < w.end() {
		hash, next := hashBlock(off, w.end(), w.markAt)
		seg.addFingerprint(off, hash)
		off = next
	}
}

// hashBlock returns the fingerprint of the records that begin from off to the end of its block, or to limit if that
// comes first, and the offset after them. It returns 0 and limit if markAt fails.
func hashBlock(off, limit int64, markAt func(off int64) (mark uint64, ok bool)) (hash uint32, next int64) {
	for end := min(blockEnd(off), limit); off < end; {
		switch mark, ok := markAt(off); {
		case !ok:
			return 0, limit
		case mark>>32 == 0:
			off = format.NextBlock(off) // padding
		default:
			hash += hashMark(off, mark)
			off += int64(mark>>32) + format.RecordLenBias
		}
	}
	return hash, off
}

// offsetRange is the bytes [off, end) of a segment.
type offsetRange struct{ off, end int64 }

func (r offsetRange) covers(off int64, n int) bool { return r.off <= off && off+int64(n) <= r.end }

// segmentWindow is the bytes of a segment from the offset start on.
type segmentWindow struct {
	seg   *segment
	data  []byte
	start int64
}

func (w *segmentWindow) end() int64 { return w.start + int64(len(w.data)) }

func (w *segmentWindow) markAt(off int64) (mark uint64, ok bool) {
	if off+recordMarkLen > w.end() {
		return 0, false
	}
	return binary.BigEndian.Uint64(w.data[off-w.start:]), true
}

// entriesIn returns the index entries of the records that begin in [off, end). Each is the first of its block.
func entriesIn(x *format.SegIndex, off, end int64) []format.IndexEntry {
	search := func(off int64) int {
		return sort.Search(len(x.Entries), func(i int) bool { return int64(x.Entries[i].Offset) >= off })
	}
	return x.Entries[search(min(off, end)):search(end)]
}

// verifyByFingerprints returns a range, at or after off, of whole records and padding that need no other check.
func (w *segmentWindow) verifyByFingerprints(x *format.SegIndex, off int64) (intact offsetRange) {
	if x == nil || len(w.data) < minFingerprintWindow {
		return intact
	}
	entries := entriesIn(x, off, w.end())
	if len(entries) == 0 {
		return intact
	}
	intact = offsetRange{int64(entries[0].Offset), int64(entries[0].Offset)}
	for intact.end < w.end() && w.seg.fingerprintAt(intact.end) != 0 {
		hash, next := w.verifyBlock(intact.end)
		if hash != w.seg.fingerprintAt(intact.end) {
			break
		}
		intact.end = next
	}
	return intact
}

// verifyBlock is hashBlock, but returns 0 unless the records are few, whole and valid, and any padding is zero.
func (w *segmentWindow) verifyBlock(off int64) (hash uint32, next int64) {
	var r Record
	records := 0
	return hashBlock(off, w.end(), func(off int64) (uint64, bool) {
		b := w.data[off-w.start:]
		mark, _ := w.markAt(off)
		if mark>>32 == 0 {
			return 0, format.AllZero(b[:min(format.NextBlock(off), w.end())-off])
		}
		_, err := DecodeRecord(b, &r)
		records++
		return mark, err == nil && records <= maxRecordsPerBlock
	})
}

// learnFingerprints adds the missing fingerprints of the blocks from the offset from on, which have passed their
// checksums.
func (w *segmentWindow) learnFingerprints(x *format.SegIndex, from int64) {
	if x == nil {
		return
	}
	for _, e := range entriesIn(x, from, w.end()) {
		off := int64(e.Offset)
		end := blockEnd(off)
		if w.seg.fingerprintAt(off) == 0 && x.Sum(end-format.IndexBlock, min(end, w.end())) != 0 {
			hash, _ := hashBlock(off, w.end(), w.markAt)
			w.seg.addFingerprint(off, hash)
		}
	}
}
