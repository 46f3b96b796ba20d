package backup

import (
	"context"
	"slices"
)

const (
	// fileBytes is the size from which a record file takes no more responses. Retention drops whole files.
	fileBytes = 64 << 20
	// smallFileBytes is the size below which a partition's last file is rewritten with the new records, so that frequent runs do not pile
	// up small files.
	smallFileBytes = 1 << 20
)

// holding is what the directory has of a partition.
type holding struct {
	name string
	// next is where the partition ended at the last cut.
	next  uint64
	files []File
	// confirmed: the last record of files is known to be the source's.
	confirmed bool
}

// keepFrom keeps the contiguous files that begin with the one that holds first.
func (h *holding) keepFrom(first uint64) {
	h.files = slices.DeleteFunc(h.files, func(f File) bool { return f.Next <= first })
	for i, f := range h.files {
		if (i == 0 && f.First > first) || (i > 0 && f.First != h.files[i-1].Next) {
			h.files = h.files[:i]
			return
		}
	}
}

// end returns the sequence after the last file, or 0.
func (h *holding) end() uint64 {
	if len(h.files) == 0 {
		return 0
	}
	return h.files[len(h.files)-1].Next
}

// partitionWriter appends records to the files of a holding.
type partitionWriter struct {
	dir     *directory
	cluster string
	p       *Partition
	h       *holding
	file    *newFile
	entry   File
}

// writeAll appends the spans of a queue until it is closed. It publishes the last file only if the queue says so.
func (w *partitionWriter) writeAll(ctx context.Context, q *spanQueue) error {
	defer func() {
		if w.file != nil {
			w.file.discard()
		}
	}()
	for s := range q.spans {
		if err := w.add(ctx, s); err != nil {
			return err
		}
	}
	if !q.keepLastFile {
		return nil
	}
	return w.finish()
}

func (w *partitionWriter) add(ctx context.Context, s span) error {
	if w.file == nil {
		if err := w.begin(ctx, s.first); err != nil {
			return err
		}
	}
	w.entry.Next, w.entry.LastRecord, w.entry.LastCRC = s.last.next, s.last.first, s.last.crc
	if err := w.file.write(s.data); err != nil || w.file.size < fileBytes {
		return err
	}
	return w.finish()
}

// begin starts a file for the records from first on. A small last file becomes its beginning.
func (w *partitionWriter) begin(ctx context.Context, first uint64) (err error) {
	w.file, err = w.dir.create(w.p.dir())
	if err != nil {
		return err
	}
	w.entry = File{First: first}
	last := len(w.h.files) - 1
	if last < 0 || w.h.files[last].Size >= smallFileBytes {
		return nil
	}
	small := w.h.files[last]
	w.h.files, w.entry.First = w.h.files[:last], small.First
	records := make([]byte, 0, small.Size)
	err = w.dir.Records(ctx, w.p, small, func(record []byte) error {
		records = append(records, record...)
		return nil
	})
	if err != nil {
		return err
	}
	return w.file.write(records)
}

func (w *partitionWriter) finish() error {
	file := w.file
	if file == nil {
		return nil
	}
	w.file, w.entry.Blob = nil, file.blob()
	if err := file.publish(w.p.path(w.entry)); err != nil {
		return err
	}
	w.h.files = append(w.h.files, w.entry)
	return w.dir.remember(w.cluster, *w.p, w.entry)
}
