package image

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/mortarmq/mortarmq/internal/writeback"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// writeBufferBytes is the size in bytes of a segment's write buffer.
const writeBufferBytes = 256 << 10

var writeBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, writeBufferBytes) }}

// Segment describes a complete and durable log file.
type Segment struct {
	// Base is the sequence of the first record, and Next the one after the last.
	Base format.Sequence `json:"base"`
	Next format.Sequence `json:"next"`
	// Size is the file's length in bytes.
	Size int64 `json:"size"`
	// LastMs is the timestamp of the last record in Unix milliseconds.
	LastMs uint64 `json:"last_ms"`
}

func (s Segment) checkpoint() format.Checkpoint {
	return format.Checkpoint{Next: s.Next, Base: s.Base, Offset: uint32(s.Size), LastMs: s.LastMs}
}

// Source produces consecutive encoded records by calling its argument for each. The bytes are borrowed.
type Source func(each func(record []byte) error) error

// SegmentFiles returns the paths of a partition's segment and its index.
func (s Shard) SegmentFiles(id format.StreamID, base format.Sequence) (segment, index string) {
	name := filepath.Join(format.StreamDir(s.Dir, s.Journal, id), format.SequenceName(base))
	return name + format.SegmentSuffix, name + format.IndexSuffix
}

// WriteSegment writes and flushes the segment of a partition that begins at base, with its index. Calls may run
// concurrently. After an error the files may be incomplete. Commit makes their names durable.
func (s Shard) WriteSegment(id format.StreamID, base format.Sequence, records Source) (Segment, error) {
	path, indexPath := s.SegmentFiles(id, base)
	w, err := s.writeLog(path, id, base, records)
	if err != nil {
		return Segment{}, err
	}
	w.index.Finish()
	w.index.StoresTimes = true
	index := make([]byte, format.IndexSize(&w.index.SegIndex))
	format.PutIndex(index, id, base, &w.index.SegIndex)
	return w.segment, writeFile(indexPath, index)
}

// logWriter encodes one log file.
type logWriter struct {
	out     *bufio.Writer
	header  format.SegmentHeader
	index   format.IndexBuilder
	segment Segment
}

func (s Shard) writeLog(path string, id format.StreamID, base format.Sequence, records Source) (*logWriter, error) {
	w := &logWriter{header: format.SegmentHeader{Stream: id, Journal: s.Journal, Base: base}, segment: Segment{Base: base, Next: base}}
	w.index.Start(id, base, 0)
	return w, createFile(path, func(f *os.File) error {
		w.out = writeBuffers.Get().(*bufio.Writer)
		defer writeBuffers.Put(w.out)
		w.out.Reset(writeback.NewWriter(f))
		if err := records(w.append); err != nil {
			return err
		}
		if w.segment.Next == base {
			return errors.New("a segment needs at least one record")
		}
		if err := w.write(make([]byte, format.PadLen(w.segment.Size))); err != nil {
			return err
		}
		return w.out.Flush()
	})
}

func (w *logWriter) append(record []byte) error {
	var r format.Record
	if n, err := format.DecodeRecord(record, &r); err != nil || n != len(record) {
		return fmt.Errorf("%v: the record at sequence %d is malformed: %w", w.header.Stream, w.segment.Next, cmp.Or(err, format.ErrRecordLen))
	}
	if r.Sequence != w.segment.Next {
		return fmt.Errorf("%v: got sequence %d, expected %d", w.header.Stream, r.Sequence, w.segment.Next)
	}
	if w.segment.Size > format.MaxSegmentBytes-int64(len(record)) {
		return fmt.Errorf("%v: the segment at sequence %d exceeds %d bytes", w.header.Stream, w.segment.Base, int64(format.MaxSegmentBytes))
	}
	if w.segment.Size == 0 {
		// Retention uses a segment's creation time as the age of the previous segment. Using the time of the restore
		// here would keep old messages too long.
		w.header.CreatedMs = r.TimestampMs
		var header [format.SegmentHeaderLen]byte
		format.PutSegmentHeader(header[:], &w.header)
		if err := w.write(header[:]); err != nil {
			return err
		}
	}
	w.index.Mark(&r, w.segment.Size, len(record))
	w.segment.Next, w.segment.LastMs = r.Last()+1, r.TimestampMs
	return w.write(record)
}

func (w *logWriter) write(b []byte) error {
	w.index.Write(b)
	w.segment.Size += int64(len(b))
	_, err := w.out.Write(b)
	return err
}
