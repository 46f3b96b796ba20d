package wal

import (
	"path/filepath"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A crash can leave two things that only the journal repairs: a file that ends inside a record, and a snapshot that is
// ahead of its log. This file accepts both when the journal is lost.

// cutTornEnds clears the errors of the scans that stopped at an incomplete last record, so that those files are cut
// there. While the journal exists such a record means that a durable file was truncated. It is then cut only after the
// operator has deleted the quarantine report.
func (o *recoverer) cutTornEnds() {
	for i := range o.scannedStreams {
		c := &o.scannedStreams[i]
		reportDeleted := o.lowerBounds[c.st.id].Offset == unknownEndOffset
		if c.hasTornTail && c.st.nextAddedSequence == c.next && c.st.quarantineErr == nil && (o.journalLost || reportDeleted) {
			o.logTornEnd(c.st, c.err)
			c.err = nil
		}
	}
	for _, l := range o.logs {
		if l != nil && l.torn && o.journalLost {
			o.logTornEnd(l.st, l.scanErr)
			l.scanErr = nil
		}
	}
}

func (o *recoverer) logTornEnd(st *stream, err error) {
	o.s.log.Warn("a file ends in an incomplete record; cutting it off", logevent.TornEndCut.Attr(),
		"stream", st.id, "err", err)
}

// skipToSnapshots makes each log that ends before its snapshot continue after the snapshot. It records the skip in a
// marker file before the new journal gets a round, because later starts would take the gap for missing files.
func (o *recoverer) skipToSnapshots() error {
	for _, l := range o.logs {
		if l == nil || uint64(l.st.nextAddedSequence) > l.snapshotPosition || (l.scanErr != nil && !l.torn) { // damage may hide later records
			continue
		}
		path := filepath.Join(o.s.journalDir, format.SkippedName(l.st.id.Kind, l.snapshotPosition))
		op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create})
		if err != nil {
			return err
		}
		for _, op := range []ring.Op{{Kind: ring.Close, FD: op.FD}, {Kind: ring.SyncDir, Path: o.s.journalDir}} {
			if _, err := o.io.Run(op); err != nil {
				return err
			}
		}
		l.st.skipPastSnapshot(l.snapshotPosition)
	}
	return nil
}

// reapplySnapshotSkips applies what skipToSnapshots has recorded to the logs whose files still end before the gap.
func (o *recoverer) reapplySnapshotSkips() error {
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: o.s.journalDir})
	if err != nil {
		return err
	}
	for _, name := range op.Names {
		kind, position, ok := format.ParseSkippedName(name)
		if !ok {
			continue
		}
		if l := o.logs[kind]; l != nil && position <= l.snapshotPosition && (l.scanErr == nil || l.torn) {
			l.st.skipPastSnapshot(position)
		}
	}
	return nil
}
