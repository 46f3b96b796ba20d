package wal

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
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
	// point is the journal position of the newest table, including one that is being written.
	point format.JournalPoint
	// listsAllFiles is set if the newest table lists all durable files. After recovery found the table damaged, it is
	// false until the first sweep.
	listsAllFiles bool
	// writingInterim is set while a table is being written outside a sweep; see writeInterim.
	writingInterim    bool
	warnedTooManyRows bool // the warning about retention has been logged
	// rowEstimate is an upper bound on the rows needed, counted at rowsCountedAt; see trimmer.firstSequenceRowFits.
	rowEstimate   int
	rowsCountedAt time.Duration
}

func (t *tableWriter) free() {
	if t.slab != nil {
		t.slab.Release()
		t.slab = nil
	}
}

// reserveSlotBuffer gets memory for a slot.
func (t *tableWriter) reserveSlotBuffer(pool *ring.Pool, slotBytes int) bool {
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

// rowsFitSlot reports whether a table of n rows needs no new file.
func (t *tableWriter) rowsFitSlot(n int) bool {
	return t.fd >= 0 && format.TableSlotBytes(n) <= t.slotBytes
}

// write writes the sweep's rows.
func (t *tableWriter) write() {
	s := t.s
	point := s.sweep.upTo
	point.Round = s.sweep.tableRound()
	t.writeRows(point, s.sweep.rows, func() { s.sweep.end(point) })
}

// writeInterim rewrites the last table without the topics and segments removed since. On a full disk no sweep can
// finish, because its records or its snapshot wait for space, yet files can be removed only after a table omits them.
func (t *tableWriter) writeInterim() {
	s := t.s
	waits := (s.writer.pass.active && s.sweep.phase <= sweepWriting) || s.sweep.phase == sweepSnapshot
	if !s.spaceWaiters.diskFull || !waits || s.checkpointsHeld || t.writingInterim || !t.listsAllFiles || s.resets.awaitsCheckpoint() ||
		(len(s.trims.awaitingCheckpoints) == 0 && !s.trims.hasUnremovedSegments && !slices.ContainsFunc(s.drops.list, func(d *topicDeletion) bool { return d.phase == dropSweeping && !d.omittedFromCheckpoint })) {
		return
	}
	var rows []sealedRow
	for _, st := range s.streamList {
		if st.durableCheckpoint.Next > 0 {
			rows = append(rows, sealedRow{st, st.durableCheckpoint})
		}
	}
	if !t.rowsFitSlot(t.countRows(rows)) {
		return
	}
	t.writingInterim = true
	t.writeRows(t.point, rows, func() {
		t.writingInterim = false
		s.trims.removeLeftovers()
		s.drops.onCheckpointDurable()
		s.resets.step()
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
	for _, st := range t.s.streamList {
		if st.needsFirstSequenceRow {
			n++
		}
	}
	return n
}

// writeRows writes a table into the older slot of the file, or a new file where it doesn't fit, and calls done when it
// is durable.
func (t *tableWriter) writeRows(point format.JournalPoint, rows []sealedRow, done func()) {
	s := t.s
	if s.err != nil {
		return // as in runFileOp
	}
	s.drops.onCheckpointStarted()
	s.trims.onCheckpointStarted()
	n := t.countRows(rows)
	path := filepath.Join(s.journalDir, format.TableFile)
	// A trimmed partition needs a second row. Reserve it early, because trims must work when the disk is full.
	grow := !t.rowsFitSlot(n) || (!s.spaceWaiters.diskFull && !t.rowsFitSlot(min(2*len(s.streamList), format.MaxTableRows)))
	slotBytes := t.slotBytes
	if grow {
		slotBytes = max(format.TableSlotBytes(format.MinTableRows), format.TableSlotBytes(3*len(s.streamList)), format.TableSlotBytes(n+n/2), slotBytes)
		slotBytes = min(slotBytes, format.TableSlotBytes(format.MaxTableRows))
	}
	if n > format.MaxTableRows {
		s.fail("write checkpoint table", path, format.ErrTableRows)
		return
	}
	if !t.reserveSlotBuffer(s.o.Pool, slotBytes) {
		s.waitForSpace("create checkpoint table", ErrNoMemory, func() { t.writeRows(point, rows, done) })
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
			format.PutTableRow(b[end:], row.st.id, row.checkpoint)
			end += format.TableRowLen
		}
	}
	for _, st := range s.streamList {
		if st.needsFirstSequenceRow {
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
	write := ring.Op{Kind: ring.WriteSync, FD: t.fd, Off: off, Buf: b}
	s.submitAs(stat.WorkCheckpoint, write, func(op *ring.Op) { t.onWritten(path, op.Err, done) })
}

func (t *tableWriter) onWritten(path string, err error, done func()) {
	if err != nil {
		t.s.fail("write checkpoint table", path, err)
		return
	}
	t.s.work.count(stat.WorkCheckpoint)
	t.s.trims.onCheckpointDurable()
	done()
}

// create writes the table to both slots of a new file, flushes it and renames it into place. If space is short, the
// retry builds the table again, since after deletions it may fit the old file.
func (t *tableWriter) create(path string, slotBytes, used int, point format.JournalPoint, rows []sealedRow, done func()) {
	s := t.s
	if s.err != nil {
		return // as in runFileOp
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
			s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
		}
		again := func() {
			t.generation-- // it was not written
			t.writeRows(point, rows, done)
		}
		if op.Kind == ring.SyncDir { // the rename has already replaced the old file
			again = func() { t.create(path, slotBytes, used, point, rows, done) }
		}
		if !s.retryOnShortage("create checkpoint table", op.Err, again) {
			s.fail("create checkpoint table", tmp, op.Err)
		}
		return true
	}
	open := ring.Op{Kind: ring.Open, Path: tmp, Flags: ring.Create | ring.InPlace}
	s.submitAs(stat.WorkCheckpoint, open, func(op *ring.Op) {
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
		s.submitInOrder(stat.WorkCheckpoint, steps, fail, func() {
			t.fd, t.slotBytes = fd, slotBytes
			t.onWritten(path, nil, done)
		})
	})
}
