package wal

import (
	"fmt"
	"maps"
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// A checkpoint table with a half that can't be read: where that was the older one, or torn by the power cut that ended the
// last start, nothing is missing, since the journal has everything above the other. But where the journal begins later than
// that, the newer half was durable once and has been damaged since: rounds were recycled that it spoke for. All they held
// is in the files, flushed; only where the files end is not known any more. So they are read, as without a table, with what
// the older half says as the least that has to be there.

// fallBack looks whether the newer half of the table is lost, and goes on with the files then.
func (o *opener) fallBack(path string) error {
	begins, err := journal.OldestRound(o.disk, o.o.Journal)
	if err != nil {
		return err
	}
	known := o.table.Point.Round
	if begins <= known+1 {
		return nil
	}
	if o.counted() {
		return &CorruptionError{Path: path, Round: known + 1, Cause: fmt.Errorf(
			"the latest checkpoint is corrupt, the previous one covers rounds up to %d, and the journal begins at round %d: %w",
			known, begins, errNoTable)}
	}
	o.s.log.Error("latest checkpoint is corrupt; scanning segments instead", logevent.CheckpointTableLost.Attr(),
		"path", path, "known_round", known, "journal_begins", begins)
	maps.Copy(o.floors, o.rows)
	clear(o.rows)
	o.found, o.table = false, format.Table{}
	o.s.table.rebuilt = false
	return nil
}

// reaches checks that a log's files, which were read because the newer half of the table is lost, reach as far as the older
// one says.
func (o *opener) reaches(st *stream) error {
	floor, ok := o.floors[st.id]
	if !ok || st.next >= floor.Next {
		return nil
	}
	return &CorruptionError{Path: filepath.Join(st.dir, format.LogName(st.id.Kind, floor.Base, true)), Stream: st.id, Sequence: st.next,
		Cause: fmt.Errorf("the file ends here, the checkpoint table names sequence %d", floor.Next)}
}
