package wal

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// tableWriter writes the checkpoint table.
type tableWriter struct {
	s          *Store
	fd         int
	generation uint64
	slotBytes  int
	slab       *ring.Slab
	// point is what the newest table says, or the one that is being written.
	point format.JournalPoint
	// rebuilt says that the newest table names all files that are durable; it doesn't where a start found it damaged, until
	// the first sweep.
	rebuilt bool
	// unlisting: a table is being written that belongs to no sweep, see tableWriter.unlist.
	unlisting bool
	full      bool // it was said that there are too many partitions for retention
	// rows are no fewer than a table needs that is written in the step of that time, see beginFits.
	rows    int
	counted time.Duration
}

func (t *tableWriter) free() {
	if t.slab != nil {
		t.slab.Release()
		t.slab = nil
	}
}

// reserve gets memory for a slot.
func (t *tableWriter) reserve(pool *ring.Pool, slotBytes int) bool {
	if t.slab != nil && len(t.slab.Bytes()) >= slotBytes {
		return true
	}
	slab := pool.Get(slotBytes)
	if slab == nil {
		return false
	}
	t.free()
	t.slab = slab
	return true
}

// fits tells whether a table of n rows needs no new file.
func (t *tableWriter) fits(n int) bool { return t.fd >= 0 && format.TableSlotBytes(n) <= t.slotBytes }

// write writes the sweep's rows.
func (t *tableWriter) write() {
	s := t.s
	point := s.sweep.upTo
	point.Round = s.sweep.tableRound()
	t.build(point, s.sweep.rows, func() { s.sweep.end(point) })
}

// unlist writes the last table once more without the topics that were deleted since, and the segments that were trimmed. While something waits for space (the
// records of a write-out, or the snapshot that a sweep needs) no sweep gets to its end, and deleting topics is what makes some.
func (t *tableWriter) unlist() {
	s := t.s
	waits := s.writer.pass.active && s.sweep.phase <= sweepWriting || s.sweep.phase == sweepSnapshot
	if !s.space.full || !waits || s.held || t.unlisting || !t.rebuilt || s.restarts.unsettled() ||
		len(s.trims.cuttings) == 0 && !s.trims.leftovers && !slices.ContainsFunc(s.drops.list, func(d *drop) bool { return d.phase == dropSweeping && !d.unlisted }) {
		return
	}
	var rows []sealedRow
	for _, st := range s.order {
		if st.saved.Next > 0 {
			rows = append(rows, sealedRow{st, st.saved})
		}
	}
	if !t.fits(t.countRows(rows)) {
		return
	}
	t.unlisting = true
	t.build(t.point, rows, func() {
		t.unlisting = false
		s.trims.removeLeftovers()
		s.drops.swept()
		s.restarts.step()
		s.sweep.step()
	})
}

// countRows counts the rows of a table.
func (t *tableWriter) countRows(rows []sealedRow) (n int) {
	for i := range rows {
		if !rows[i].st.dropped {
			n++
		}
	}
	for _, st := range t.s.order {
		if st.anew {
			n++
		}
	}
	return n
}

// build writes a table into the older slot of the file, or a new file where it doesn't fit, and calls done when it is
// durable.
func (t *tableWriter) build(point format.JournalPoint, rows []sealedRow, done func()) {
	s := t.s
	if s.err != nil {
		return // as in chain
	}
	s.drops.unlist()
	s.trims.tellCuttings()
	n := t.countRows(rows)
	path := filepath.Join(s.journalDir, format.TableFile)
	// Partitions that are trimmed have a second row. That is to be there when the disk is full, and they have to make space.
	grow := !t.fits(n) || !s.space.full && !t.fits(min(2*len(s.order), format.MaxTableRows))
	slotBytes := t.slotBytes
	if grow {
		slotBytes = max(format.TableSlotBytes(format.MinTableRows), format.TableSlotBytes(3*len(s.order)), format.TableSlotBytes(n+n/2), slotBytes)
		slotBytes = min(slotBytes, format.TableSlotBytes(format.MaxTableRows))
	}
	if n > format.MaxTableRows {
		s.fail("write checkpoint table", path, format.ErrTableRows)
		return
	}
	if !t.reserve(s.o.Pool, slotBytes) {
		s.starve("create checkpoint table", ErrNoMemory, func() { t.build(point, rows, done) })
		return
	}
	t.point = point
	t.generation++
	b := t.slab.Bytes()[:format.BlockAlign(format.TableHeaderLen+n*format.TableRowLen)]
	clear(b)
	format.PutTableHeader(b, &format.Table{Journal: s.o.Journal, Generation: t.generation, SlotBytes: slotBytes, Point: point}, n)
	end := format.TableHeaderLen
	for i := range rows {
		if row := &rows[i]; !row.st.dropped {
			format.PutTableRow(b[end:], row.st.id, row.c)
			end += format.TableRowLen
		}
	}
	for _, st := range s.order {
		if st.anew {
			format.PutTableBegin(b[end:], format.TableBegin{Stream: st.id, First: st.first})
			end += format.TableRowLen
		}
	}
	format.SealTable(b[:end])
	if grow {
		t.create(path, slotBytes, end, point, rows, done)
		return
	}
	off := int64(t.generation%2) * int64(slotBytes)
	s.do(ring.Op{Kind: ring.WriteSync, FD: t.fd, Off: off, Buf: b}, func(op *ring.Op) { t.written(path, op.Err, done) })
}

func (t *tableWriter) written(path string, err error, done func()) {
	if err != nil {
		t.s.fail("write checkpoint table", path, err)
		return
	}
	t.s.trims.toldCuttings()
	done()
}

// create writes a table complete and flushed before it gets the name. The content goes into both slots, so that both
// are written; the next generation replaces the older one as always. Where there is no space the table is made again, without what was
// deleted meanwhile: it may fit the old file.
func (t *tableWriter) create(path string, slotBytes, used int, point format.JournalPoint, rows []sealedRow, done func()) {
	s := t.s
	if s.err != nil {
		return // as in chain
	}
	b := t.slab.Bytes()[:slotBytes]
	clear(b[used:])
	tmp := path + format.TmpSuffix
	fd := -1
	fail := func(op *ring.Op) bool {
		if op.Err == nil {
			return false
		}
		if fd >= 0 {
			s.do(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
		}
		again := func() {
			t.generation-- // it was not written
			t.build(point, rows, done)
		}
		if op.Kind == ring.SyncDir { // it has taken the name
			again = func() { t.create(path, slotBytes, used, point, rows, done) }
		}
		if !s.lacks("create checkpoint table", op.Err, again) {
			s.fail("create checkpoint table", tmp, op.Err)
		}
		return true
	}
	s.do(ring.Op{Kind: ring.Open, Path: tmp, Flags: ring.Create | ring.InPlace}, func(op *ring.Op) {
		if fail(op) {
			return
		}
		fd = op.FD
		steps := []ring.Op{
			{Kind: ring.Truncate, FD: fd},
			{Kind: ring.Write, FD: fd, Buf: b},
			{Kind: ring.Write, FD: fd, Off: int64(slotBytes), Buf: b},
			{Kind: ring.Sync, FD: fd},
			{Kind: ring.Rename, Path: tmp, Path2: path},
			{Kind: ring.SyncDir, Path: filepath.Dir(path)},
		}
		if t.fd >= 0 {
			steps = append(steps, ring.Op{Kind: ring.Close, FD: t.fd})
		}
		s.sequence(steps, fail, func() {
			t.fd, t.slotBytes = fd, slotBytes
			t.written(path, nil, done)
		})
	})
}
