package wal

import (
	"fmt"
	"maps"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// One slot of the checkpoint table may be unreadable. That is harmless if it was the older slot, or if a power cut tore
// it, because the journal still has every round after the readable slot.
//
// If the journal begins later than that, the newer slot was once durable, allowed rounds to be recycled, and has been
// corrupted since. The records of those rounds are in flushed files, but where the files end is unknown. They are then
// scanned as if there were no table, with the older slot as a lower bound.

// checkJournalReachesSlot checks that the journal continues from the readable slot. If not, a standalone broker
// switches to scanning, and a node with peers fails.
func (o *recoverer) checkJournalReachesSlot(path string) error {
	begins, err := journal.OldestRound(o.disk, o.o.Journal)
	if err != nil {
		return err
	}
	known := o.checkpointTable.Point.Round
	if begins <= known+1 {
		return nil
	}
	if o.hasPeers() {
		return &CorruptionError{Path: path, Round: known + 1, Cause: fmt.Errorf(
			"the latest checkpoint is corrupt, the previous one covers rounds up to %d, and the journal begins at round %d: %w",
			known, begins, errNoTable)}
	}
	o.s.log.Error("latest checkpoint is corrupt; scanning segments instead", logevent.CheckpointTableLost.Attr(),
		"path", path, "known_round", known, "journal_begins", begins)
	maps.Copy(o.lowerBounds, o.checkpointRows)
	clear(o.checkpointRows)
	o.hasTable, o.checkpointTable = false, format.Table{}
	o.s.table.listsAllFiles = false
	return nil
}

// checkLowerBound fails if a scanned log ends before the position in the table's older slot.
func (o *recoverer) checkLowerBound(st *stream) error {
	floor, ok := o.lowerBounds[st.id]
	if !ok || st.nextAddedSequence >= floor.Next {
		return nil
	}
	return &CorruptionError{Path: filepath.Join(st.dir, format.LogName(st.id.Kind, floor.Base, true)), Stream: st.id, Sequence: st.nextAddedSequence,
		Cause: fmt.Errorf("the file ends here, the checkpoint table names sequence %d", floor.Next)}
}
