package backup

import (
	"context"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// fileBytes is the size at which a record file ends. Retention drops whole files.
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

// copyPartition adds the missing records of one of the cut's partitions.
func (r *run) copyPartition(ctx context.Context, c *cut, item int) error {
	p := &c.Partitions[item]
	h := r.have[p.dir()]
	from := max(p.First, h.end())
	if len(h.files) == 0 {
		h.confirmed = true
	} else if !h.confirmed {
		from-- // read the last record again: a source that was rolled back has other records under the same sequences
	}
	w := partitionWriter{dir: r.dir, cluster: c.ClusterID, p: p, h: h}
	err := c.readRecords(ctx, item, from, func(rec record) error {
		if h.confirmed && (w.file != nil || len(h.files) == 0 || rec.first == h.end()) {
			r.advance(rec.next-max(rec.first, p.First), len(rec.data))
			return w.add(ctx, rec)
		}
		if last := h.files[len(h.files)-1]; rec.first != last.LastRecord || rec.next != last.Next || rec.crc != last.LastCRC {
			return r.otherSource("%v has a different message at sequence %d", p, from)
		}
		h.confirmed = true
		return nil
	})
	if err == nil || errors.Is(err, protocol.CodeBackupCutGone) || errors.Is(err, protocol.CodeBackupDataGone) {
		if err := w.finish(); err != nil {
			return err
		}
	} else if w.file != nil {
		w.file.discard()
	}
	return err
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

func (w *partitionWriter) add(ctx context.Context, r record) error {
	if w.file == nil {
		if err := w.begin(ctx, r.first); err != nil {
			return err
		}
	}
	w.entry.Next, w.entry.LastRecord, w.entry.LastCRC = r.next, r.first, r.crc
	if err := w.file.write(r.data); err != nil || w.file.size < fileBytes {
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
	return w.dir.Records(ctx, w.p, small, w.file.write)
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
