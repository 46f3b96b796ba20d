package wal

import (
	"bytes"
	"fmt"
	"slices"
)

var errKeptUnindexed = fmt.Errorf("%w: a kept segment cannot be verified without its index", ErrCorrupt)

// segment wraps the file in a temporary stream so that the store's read code can use it. The stream is marked as
// dropped, so the file is closed after each use and damage causes no report. It is also marked as quarantined earlier,
// so the index is never rebuilt and only the original block checksums are trusted.
func (f *keptFile) segment() *segment {
	st := &stream{id: f.id, pathStem: f.pathStem, first: f.first, dropped: true, quarantinedEarlier: true, quarantineErr: errKeptUnindexed}
	st.segs, st.readableSeg = []*segment{newSegment(st, f.first)}, newSegment(st, f.first)
	return st.segs[0]
}

// Kept returns the partitions that have segments kept by Replace.
func (s *Store) Kept() (ids []StreamID) {
	for _, f := range s.kept.files {
		if f.holdsCommittedRecords() {
			ids = append(ids, f.id)
		}
	}
	slices.SortFunc(ids, compareStreams)
	return slices.Compact(ids)
}

// ReadKept reads the segments kept by Replace. It calls done, possibly at once, with about DefaultReadBytes of verified
// records that begin with the one that holds from, or with nil if no kept segment can supply that record now.
func (s *Store) ReadKept(id StreamID, from Sequence, done func(records []byte)) {
	s.kept.read(s.kept.filesHolding(id, from), from, done)
}

// filesHolding returns the kept segments that may hold the record seq.
func (k *keptSegments) filesHolding(id StreamID, seq Sequence) (files []*keptFile) {
	for _, f := range k.files {
		if f.id == id && f.holdsCommittedRecords() && f.first <= seq && (seq <= f.last || f.last == 0) {
			files = append(files, f)
		}
	}
	return files
}

// read tries the files in turn. Repeated repairs can leave several copies of a record.
func (k *keptSegments) read(files []*keptFile, from Sequence, done func([]byte)) {
	s := k.s
	if len(files) == 0 || s.closing.started {
		done(nil)
		return
	}
	seg := files[0].segment()
	req := &ReadRequest{Stream: seg.st.id, From: from, Salvage: true, Done: func(req *ReadRequest) {
		s.sideFiles.indexes.drop(seg)
		if req.Chunk == nil {
			k.read(files[1:], from, done)
			return
		}
		records := bytes.Clone(req.Chunk.Bytes())
		req.Chunk.Release()
		done(records)
	}}
	s.reads.activeCount++
	(&readTask{s: s, req: req, st: seg.st, from: from, maxBytes: DefaultReadBytes}).locateStartOffset(seg)
}
