package wal

import (
	"path/filepath"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Unmeasured is a file or directory whose size the store does not know: a closed segment from before the start, or a
// quarantined partition. The store does no I/O for statistics, so the caller measures it, once. Any goroutine may use
// it.
type Unmeasured struct {
	dir  string
	base Sequence // 0 for the directory
	size *measuredSize
}

// Path returns the path of the file or directory.
func (u Unmeasured) Path() string {
	if u.base == 0 {
		return u.dir
	}
	return filepath.Join(u.dir, format.LogName(Messages, u.base, false))
}

// Set records the size of the file, or of all files in the directory.
func (u Unmeasured) Set(bytes int64) { u.size.plusOne.Store(bytes + 1) }

// measuredSize is the result of Unmeasured.Set. Only statistics read it.
type measuredSize struct{ plusOne atomic.Int64 }

func (m *measuredSize) get() (bytes int64, ok bool) {
	n := m.plusOne.Load()
	return max(n-1, 0), n > 0
}

// TopicBytes returns the size of a topic's segments, indexes and key indexes in this store, and of its records that are
// only in the journal or its run files so far. Trimmed segments that await removal do not count.
//
// It appends the files and directories of unknown size to unmeasured, and counts such a segment as full. It changes
// nothing and does no I/O.
func (s *Store) TopicBytes(topic uint16, unmeasured *[]Unmeasured) (bytes int64) {
	if int(topic) >= len(s.streams.messages) {
		return 0
	}
	for _, st := range s.streams.messages[topic] {
		if st == nil {
			continue
		}
		bytes += st.pendingBytes
		if st.quarantineErr != nil { // segs may lack some of its files
			size, ok := st.measuredDirSize.get()
			if bytes += size; ok {
				continue
			}
			*unmeasured = append(*unmeasured, Unmeasured{dir: st.dir, size: &st.measuredDirSize})
		}
		for _, seg := range st.segs {
			size, ok := seg.fileBytes()
			if !ok {
				size = s.o.SegmentMaxBytes
				*unmeasured = append(*unmeasured, Unmeasured{st.dir, seg.base, &seg.measuredSize})
			}
			bytes += size + seg.sideFileBytes(size)
		}
	}
	return bytes
}

// fileBytes returns the length of the segment's file, if it is known.
func (seg *segment) fileBytes() (bytes int64, ok bool) {
	switch {
	case seg == seg.st.active:
		return seg.st.writeOffset, true
	case seg.endOffset > 0:
		return seg.endOffset, true
	default:
		return seg.measuredSize.get()
	}
}

// sideFileBytes returns the size of the indexes of a segment of the given length.
func (seg *segment) sideFileBytes(length int64) (bytes int64) {
	if seg != seg.st.active { // at most an entry and a checksum for each block
		blocks := (length + format.IndexBlock - 1) / format.IndexBlock
		bytes = format.IndexHeaderLen + blocks*(format.TimedEntryLen+8)
	}
	if seg.keys != nil {
		last := seg.keys.lastRun()
		bytes += last.End()
	}
	return bytes
}
