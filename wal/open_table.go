package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// readTable loads the valid slot of the checkpoint table with the higher generation. If there is none, the table counts
// as missing, and recovery relies on the journal and on scanning the files.
func (o *recoverer) readTable() error {
	o.checkpointRows, o.firstSequences = map[StreamID]format.Checkpoint{}, map[StreamID]Sequence{}
	o.lowerBounds = map[StreamID]format.Checkpoint{}
	path, b, err := o.readTableFile()
	if diskio.NotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return o.useTable(path, b)
}

// confirmTable reads the table again if the deduplication snapshot is ahead of it. Usually a crash came between the two
// writes. But a faulty disk may also have returned the same outdated table twice, and recovery would then remove
// segments that the real table lists.
func (o *recoverer) confirmTable() error {
	if !o.hasTable || RoundNumber(o.s.snaps.dedupPosition) <= o.checkpointTable.Point.Round {
		return nil
	}
	path, b, err := o.readTableFile()
	if err != nil {
		return err
	}
	isNewer := func(slot []byte) bool {
		t, ok, err := format.DecodeTable(slot, o.s.o.Journal)
		return err == nil && ok && t.SlotBytes == len(slot) && t.Generation > o.checkpointTable.Generation
	}
	if !slices.ContainsFunc(tableSlots(b), isNewer) {
		return nil
	}
	_, err = o.io.Run(ring.Op{Kind: ring.Close, FD: o.s.table.fd})
	o.s.table.fd = -1
	if err != nil {
		return err
	}
	clear(o.checkpointRows)
	clear(o.firstSequences)
	clear(o.lowerBounds)
	o.tableSlotDamaged = false
	return o.useTable(path, b)
}

func (o *recoverer) readTableFile() (path string, b []byte, err error) {
	path = filepath.Join(o.s.journalDir, format.TableFile)
	b, err = o.readUntilTwoAgree(path, 2*int64(format.TableSlotBytes(format.MaxTableRows)))
	return path, b, err
}

// tableSlots splits the table's file into its two slots.
func tableSlots(b []byte) [][]byte {
	size := len(b) / 2 &^ (ring.BlockSize - 1)
	return [][]byte{b[:size], b[size : 2*size]}
}

// useTable takes the newest valid slot of the file's content b, and opens the file for the next checkpoint.
func (o *recoverer) useTable(path string, b []byte) error {
	for i, slot := range tableSlots(b) {
		t, ok, err := format.DecodeTable(slot, o.s.o.Journal)
		var version *VersionError
		switch {
		case errors.As(err, &version):
			return format.WithPath(path, err)
		case err != nil:
			o.tableSlotDamaged = true
			o.s.log.Warn("checkpoint table slot is torn or corrupt; using the other slot", logevent.CheckpointSlotDamaged.Attr(),
				"slot", i, "err", format.WithPath(path, err))
		case ok && t.SlotBytes == len(slot) && (!o.hasTable || t.Generation > o.checkpointTable.Generation):
			o.checkpointTable, o.hasTable = t, true
		}
	}
	if !o.hasTable {
		o.s.log.Error("checkpoint table is unreadable; scanning segments instead", logevent.CheckpointTableLost.Attr(), "path", path)
		return nil
	}
	for _, r := range o.checkpointTable.Rows {
		if r.Offset == unknownEndOffset {
			o.lowerBounds[r.Stream] = r.Checkpoint
		} else {
			o.checkpointRows[r.Stream] = r.Checkpoint
		}
	}
	for _, b := range o.checkpointTable.Begins {
		o.firstSequences[b.Stream] = b.First
	}
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path})
	if err != nil {
		return err
	}
	w := &o.s.table
	// Recovery is about to rely on the table, and a killed process may have written it without flushing it.
	if _, err := o.io.Run(ring.Op{Kind: ring.Sync, FD: op.FD}); err != nil {
		_, _ = o.io.Run(ring.Op{Kind: ring.Close, FD: op.FD}) // the first error counts
		return fmt.Errorf("flush checkpoint table %s: %w", path, err)
	}
	t := &o.checkpointTable
	w.fd, w.slotBytes, w.generation, w.point, w.listsAllFiles = op.FD, t.SlotBytes, t.Generation, t.Point, true
	if o.tableSlotDamaged {
		return o.checkJournalReachesSlot(path)
	}
	return nil
}
