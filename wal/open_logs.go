package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// logRecovery is the recovery state of the ledger or the metadata log.
type logRecovery struct {
	st *stream
	// snapshotPosition is the last sequence that the loaded snapshot covers.
	snapshotPosition uint64
	// snapshotErr is why the newest snapshot is unreadable, if it is. The log must then reach that snapshot's position,
	// minRequiredSequence.
	snapshotErr         error
	minRequiredSequence Sequence
	// lastHandled is the last sequence passed to the handler, initially snapshotPosition.
	lastHandled Sequence
	// scanErr is why the scan of a log without a checkpoint stopped at scanEnd. torn is set if the cause is an
	// incomplete write.
	scanErr error
	scanEnd Sequence
	torn    bool
}

// rejectedError wraps the handler's error for a metadata record or snapshot.
type rejectedError struct{ err error }

func (e *rejectedError) Error() string { return e.err.Error() }
func (e *rejectedError) Unwrap() error { return e.err }

// quarantinesMetadata reports whether err means that the metadata is corrupt, as opposed to an I/O error or a newer
// format.
func quarantinesMetadata(err error) bool {
	var rejected *rejectedError
	return errors.Is(err, ErrCorrupt) || (errors.As(err, &rejected) && !isNewerFormat(err))
}

// handleRecord passes a record to the handler. Ledger and metadata records that it already has are skipped, and a gap
// in them is corruption.
func (o *recoverer) handleRecord(id StreamID, r *Record, fromJournal bool) error {
	if id.Kind == Messages {
		return o.handler.Record(id, r, fromJournal)
	}
	l := o.logs[id.Kind]
	if l == nil || r.Sequence <= l.lastHandled {
		return nil
	}
	var err error
	if r.Sequence != l.lastHandled+1 {
		err = &CorruptionError{Path: l.st.dir, Stream: id, Sequence: l.lastHandled + 1,
			Cause: fmt.Errorf("%w: the log continues at sequence %d", errSequenceGap, r.Sequence)}
	} else {
		err = o.handler.Record(id, r, fromJournal)
	}
	if err == nil {
		l.lastHandled = r.Sequence
		return nil
	}
	if id.Kind == Metadata {
		return &rejectedError{fmt.Errorf("metadata record %d: %w", r.Sequence, err)}
	}
	return err
}

// readSnapshot reads a snapshot file.
func (o *recoverer) readSnapshot(path string, kind SnapshotKind) (format.SnapshotHeader, []byte, error) {
	b, err := o.readUntilTwoAgree(path, MaxSnapshotBytes+format.SnapshotHeaderLen)
	if err != nil {
		return format.SnapshotHeader{}, nil, err
	}
	h, err := format.DecodeSnapshotHeader(b, kind, int64(len(b)))
	if err == nil {
		err = h.CheckData(b, b[format.SnapshotHeaderLen:])
	}
	if err != nil {
		return h, nil, format.WithPath(path, err)
	}
	o.highestEpoch = max(o.highestEpoch, h.Epoch)
	return h, b[format.SnapshotHeaderLen:], nil
}

// readDedup passes the deduplication snapshot to the handler. A missing or corrupt one is reported in
// Recovery.DedupLost and does not prevent the start.
func (o *recoverer) readDedup() error {
	path := o.s.snapshotPath(SnapshotDedup, format.SnapshotID{})
	h, data, err := o.readSnapshot(path, SnapshotDedup)
	var version *VersionError
	switch {
	case errors.As(err, &version):
		return err
	case diskio.NotExist(err) || errors.Is(err, ErrCorrupt):
		if o.checkpointTable.Point.Round > 0 || !diskio.NotExist(err) {
			o.result.DedupLost = err
			o.s.log.Error("producer deduplication state is lost; resent messages may be stored twice", logevent.DedupSnapshotLost.Attr(), "err", err)
		}
		return nil
	case err != nil:
		return err
	case RoundNumber(h.Position) < o.checkpointTable.Point.Round:
		o.result.DedupLost = fmt.Errorf("%s covers rounds up to %d, but the journal begins after round %d", path, h.Position, o.checkpointTable.Point.Round)
		o.s.log.Error("producer deduplication state is incomplete; resent messages may be stored twice", logevent.DedupSnapshotLost.Attr(),
			"err", o.result.DedupLost)
	}
	o.s.snaps.dedupPosition = h.Position
	return o.handler.Snapshot(SnapshotDedup, h.Position, data)
}

// reportDedupGap sets Recovery.DedupLost if the journal begins after round and the deduplication snapshot ends before
// it. readDedup cannot detect that without a checkpoint table.
func (o *recoverer) reportDedupGap(round RoundNumber) {
	if RoundNumber(o.s.snaps.dedupPosition) >= round || o.result.DedupLost != nil {
		return
	}
	o.result.DedupLost = fmt.Errorf("%s is missing or too old, and the journal begins after round %d", o.s.snapshotPath(SnapshotDedup, format.SnapshotID{}), round)
	o.s.log.Error("producer deduplication state is lost; resent messages may be stored twice", logevent.DedupSnapshotLost.Attr(), "err", o.result.DedupLost)
}

// reportDedupAhead sets Recovery.DedupLost if the deduplication snapshot is ahead of the journal. It then belongs to
// other data, such as data that was set aside, or the disk returned stale content. A suspect journal is exempt, because
// its lost end explains the difference.
func (o *recoverer) reportDedupAhead(j *Journal, found *journal.Recovery) {
	if at := RoundNumber(o.s.snaps.dedupPosition); at > j.Flushed() && found.Suspect == nil && o.result.DedupLost == nil {
		path := o.s.snapshotPath(SnapshotDedup, format.SnapshotID{})
		o.result.DedupLost = fmt.Errorf("%s covers rounds up to %d, but the journal ends at round %d: the file does not belong to this data", path, at, j.Flushed())
		o.s.log.Error("producer deduplication state is ahead of the journal; new messages may be mistaken for duplicates",
			logevent.DedupSnapshotAhead.Attr(),
			"err", o.result.DedupLost)
	}
}

// readLedger passes the cursor snapshot and the ledger to the handler. If they cannot be recovered the start fails,
// because consumers would otherwise start over.
func (o *recoverer) readLedger() error {
	l := &logRecovery{st: newStream(o.s, StreamID{Kind: Ledger})}
	o.logs[Ledger] = l
	l.st.dirMade = true
	path := o.s.snapshotPath(SnapshotCursors, format.SnapshotID{})
	h, data, err := o.readSnapshot(path, SnapshotCursors)
	switch {
	case errors.Is(err, ErrCorrupt) && o.hasPeers():
		// A catch-up may have installed this snapshot in place of ledger records that this node never had. Replaying
		// the ledger would then restore outdated cursors, possibly without any gap to reveal the loss.
		return err
	case errors.Is(err, ErrCorrupt):
		o.s.log.Warn("cursor checkpoint is corrupt; replaying the ledger from its start", logevent.CursorSnapshotDamaged.Attr(), "err", err)
	case err != nil && !diskio.NotExist(err):
		return err
	case err == nil:
		l.snapshotPosition = h.Position
		o.s.snaps.cursorsPosition = h.Position
		if err := o.handler.Snapshot(SnapshotCursors, h.Position, data); err != nil {
			return err
		}
	}
	if lerr := o.readLog(l); lerr != nil {
		if err != nil && errors.Is(err, ErrCorrupt) {
			return fmt.Errorf("%w (and the cursor checkpoint can't be read: %w)", lerr, err)
		}
		return lerr
	}
	return nil
}

// readMetadata passes the newest valid metadata snapshot and the log after it to the handler, or quarantines the
// metadata. Only journal 0 has metadata.
func (o *recoverer) readMetadata() error {
	if o.s.o.Journal != 0 {
		return nil
	}
	l := &logRecovery{st: newStream(o.s, StreamID{Kind: Metadata})}
	o.logs[Metadata] = l
	l.st.dirMade = true
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: l.st.dir})
	if err != nil {
		return err
	}
	names := slices.Clone(op.Names)
	if err := o.loadMetadataQuarantine(names); err != nil || o.result.Metadata != nil {
		return err
	}
	err = o.loadMetadataSnapshot(l, names)
	if err == nil {
		err = o.readLog(l)
	}
	if quarantinesMetadata(err) {
		return o.quarantineMetadata(err)
	}
	return err
}

// loadMetadataSnapshot passes the newest valid snapshot to the handler. Skipping a corrupt one is safe: either the
// previous snapshot and the log yield the same state, or recovery detects a gap or a log that ends too early
// (logRecovery.minRequiredSequence).
func (o *recoverer) loadMetadataSnapshot(l *logRecovery, names []string) error {
	var ids []format.SnapshotID
	for _, name := range names {
		if id, ok := format.ParseMetadataSnapshotName(name); ok {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b format.SnapshotID) int {
		if a.Less(b) {
			return -1
		}
		return 1
	})
	for i, id := range slices.Backward(ids) {
		h, data, err := o.readSnapshot(o.s.snapshotPath(SnapshotMetadata, id), SnapshotMetadata)
		if err == nil && h.Position != id.Position {
			err = &CorruptionError{Path: o.s.snapshotPath(SnapshotMetadata, id), Cause: format.ErrMisplaced}
		}
		if errors.Is(err, ErrCorrupt) {
			o.s.log.Error("metadata snapshot is corrupt; trying the previous one", logevent.MetadataSnapshotDamaged.Attr(), "err", err)
			if l.snapshotErr == nil {
				l.snapshotErr, l.minRequiredSequence = err, Sequence(id.Position)
			}
			continue
		}
		if err != nil {
			return err
		}
		o.s.snaps.metadata = ids[max(i-1, 0) : i+1]
		l.snapshotPosition = h.Position
		if err := o.handler.Snapshot(SnapshotMetadata, h.Position, data); err != nil {
			return &rejectedError{fmt.Errorf("%s: %w", o.s.snapshotPath(SnapshotMetadata, id), err)}
		}
		return nil
	}
	return nil
}

// readLog passes a log's records after its snapshot to the handler, and positions the stream at its end. A cluster node
// ignores corrupt files if the snapshot covers everything up to their checkpoint, as it does after a catch-up.
func (o *recoverer) readLog(l *logRecovery) error {
	st := l.st
	err := o.readLogFiles(l)
	cp, listed := o.checkpointRows[st.id]
	if !o.o.Replicated || !listed || !errors.Is(err, ErrCorrupt) || Sequence(l.snapshotPosition)+1 < cp.Next {
		return err
	}
	o.s.log.Warn("log files are corrupt; using the snapshot that covers them", logevent.LogCoveredBySnapshot.Attr(), "stream", st.id, "err", err)
	o.s.files.closeStream(st)
	st.markFilesStale()
	st.writeOffset, st.needsTruncate, st.nextAddedSequence, st.nextSequenceToWrite, l.scanErr = 0, false, format.FirstSequence, format.FirstSequence, nil
	st.sealedCheckpoint, st.durableCheckpoint = format.Checkpoint{}, format.Checkpoint{}
	return nil
}

func (o *recoverer) readLogFiles(l *logRecovery) error {
	st := l.st
	l.lastHandled = Sequence(l.snapshotPosition)
	cp, listed := o.checkpointRows[st.id]
	if err := o.listLog(st, cp, listed); err != nil {
		return err
	}
	if !listed && !o.mustScanFiles {
		// The log began after the last checkpoint, so the journal has all its records.
		st.markFilesStale()
		return nil
	}
	if listed {
		st.nextAddedSequence, st.nextSequenceToWrite = cp.Next, cp.Next
		st.sealedCheckpoint, st.durableCheckpoint = cp, cp
	}
	for i, seg := range st.segs {
		last := i+1 == len(st.segs)
		if !last && st.segs[i+1].base <= l.lastHandled+1 {
			continue // the snapshot covers this file
		}
		end := int64(0)
		if last && listed {
			end = int64(cp.Offset)
		}
		c, err := o.scanLog(seg, end)
		if err != nil && (listed || !last || !errors.Is(err, ErrCorrupt)) {
			return err
		}
		if !last {
			if next := st.segs[i+1].base; c.next != next {
				return &CorruptionError{Path: st.path(seg), Offset: c.off, Stream: st.id, Sequence: c.next,
					Cause: fmt.Errorf("the file ends here, the next one begins with sequence %d", next)}
			}
			continue
		}
		if listed && c.next != cp.Next {
			return &CorruptionError{Path: st.path(seg), Offset: c.off, Stream: st.id, Sequence: c.next,
				Cause: fmt.Errorf("the file ends here, the checkpoint names sequence %d", cp.Next)}
		}
		if !listed && i > 0 && c.next == seg.base && (err == nil || incompleteWrite(err)) {
			return o.resumeInPreviousFile(l)
		}
		o.resumeLog(l, seg, c, err)
	}
	if !listed {
		o.s.flushAtNextSweep(st)
		return o.checkLowerBound(st)
	}
	return nil
}

// resumeInPreviousFile abandons a log's newest file, which has no whole record, and continues in the one before.
// Otherwise the next checkpoint would name no file of the log.
func (o *recoverer) resumeInPreviousFile(l *logRecovery) error {
	st := l.st
	o.s.files.closeStream(st)
	empty := st.active
	st.segs = st.segs[:len(st.segs)-1]
	st.active = st.segs[len(st.segs)-1]
	if st.id.Kind != Ledger {
		st.staleBases = append(st.staleBases, empty.base)
	} else if err := o.reactivateLedger(st, st.active.base); err != nil {
		return err
	}
	c, err := o.scanLog(st.active, 0)
	if err != nil && !errors.Is(err, ErrCorrupt) {
		return err
	}
	o.resumeLog(l, st.active, c, err)
	o.s.flushAtNextSweep(st)
	return o.checkLowerBound(st)
}

// reactivateLedger renames the ledger's newest file to format.LedgerTorn, and gives its name to the file that begins
// with base.
func (o *recoverer) reactivateLedger(st *stream, base Sequence) error {
	if err := o.rename(st.dir, format.LedgerActive, format.LedgerTorn); err != nil {
		return err
	}
	return o.rename(st.dir, format.LogName(Ledger, base, false), format.LedgerActive)
}

// markFilesStale marks all files of a log as stale, to be removed or overwritten.
func (st *stream) markFilesStale() {
	for _, seg := range st.segs {
		if st.id.Kind == Ledger && seg == st.active {
			st.activeLedgerIsStale = true
		} else {
			st.staleBases = append(st.staleBases, seg.base)
		}
	}
	st.segs, st.active = nil, nil
}

// resumeLog positions the stream where the scan c of its newest file ended. err is why the scan ended early, which is
// tolerated only without a checkpoint.
func (o *recoverer) resumeLog(l *logRecovery, seg *segment, c *segmentScanner, err error) {
	st := l.st
	l.scanErr, l.scanEnd, l.torn = err, c.next, incompleteWrite(err)
	if c.next == seg.base {
		// A file without a complete record is discarded, and created again for the next record.
		if st.id.Kind == Ledger {
			st.activeLedgerIsStale = true
		} else {
			st.staleBases = append(st.staleBases, seg.base)
		}
		st.segs, st.active = st.segs[:len(st.segs)-1], nil
		st.nextAddedSequence, st.nextSequenceToWrite = seg.base, seg.base
		return
	}
	st.active, st.nextAddedSequence, st.nextSequenceToWrite = seg, c.next, c.next
	st.writeOffset = c.off + int64(format.PadLen(c.off))
	st.needsTruncate, st.truncateAt = true, c.off
	st.sealedCheckpoint = format.Checkpoint{Next: c.next, Base: seg.base, Offset: uint32(st.writeOffset)}
}

// flushAtNextSweep marks the files and directories of a scanned stream as dirty. Being readable does not prove that
// they are durable.
func (s *Store) flushAtNextSweep(st *stream) {
	for _, seg := range st.segs {
		s.files.markDirty(seg, 1)
	}
	s.sweep.syncDirLater(st.dir)
	if st.id.Kind == Messages {
		s.sweep.syncDirLater(filepath.Dir(st.dir))
		s.sweep.syncDirLater(filepath.Join(s.o.Dir, format.TopicsDir))
	}
}

// scanLog passes the records of one log file to the handler, up to the offset end or, if that is 0, to the end of the
// file. An error concerns the record at the scanner's offset.
func (o *recoverer) scanLog(seg *segment, end int64) (*segmentScanner, error) {
	s := o.s
	var result error
	done := false
	c := &segmentScanner{s: s, seg: seg, endOffset: end}
	c.visitRecord = func(r *Record) error { return o.handleRecord(seg.st.id, r, false) }
	s.files.acquire(seg, func(err error) {
		if err != nil {
			if diskio.NotExist(err) {
				err = &CorruptionError{Path: seg.st.path(seg), Stream: seg.st.id, Sequence: seg.base, Cause: errNoFile}
			}
			result, done = err, true
			return
		}
		run := func() {
			c.run(func(err error) {
				s.files.release(seg)
				o.highestEpoch = max(o.highestEpoch, c.epoch)
				result, done = err, true
			})
		}
		if end > 0 {
			run()
			return
		}
		s.submit(ring.Op{Kind: ring.Stat, FD: seg.fd}, func(op *ring.Op) {
			if op.Err != nil { // the size 0 would pass for an incomplete write
				s.files.release(seg)
				result, done = fmt.Errorf("%s: %w", seg.st.path(seg), op.Err), true
				return
			}
			c.endOffset = op.Size
			run()
		})
	})
	if err := o.io.WaitFor(func() bool { return done }); err != nil {
		return c, err
	}
	return c, result
}

// listLog lists a log's files. Those that begin after the checkpoint's file are stale.
func (o *recoverer) listLog(st *stream, cp format.Checkpoint, listed bool) error {
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: st.dir})
	if err != nil {
		return err
	}
	var bases []Sequence
	active := false
	for _, name := range op.Names {
		if base, ok := format.ParseLogName(st.id.Kind, name); ok {
			bases = append(bases, base)
		}
		active = active || (st.id.Kind == Ledger && name == format.LedgerActive)
	}
	slices.Sort(bases)
	if st.id.Kind == Ledger {
		older := bases
		if bases, err = o.findActiveLedger(st, older, active, cp, listed); err != nil {
			st.staleBases, st.activeLedgerIsStale = older, active // in case readLog continues without them
			return err
		}
	}
	for _, base := range bases {
		if listed && base > cp.Base {
			st.staleBases = append(st.staleBases, base)
			continue
		}
		st.segs = append(st.segs, newSegment(st, base))
	}
	if n := len(st.segs); n > 0 {
		st.active = st.segs[n-1]
	}
	if listed && (st.active == nil || st.active.base != cp.Base) {
		return &CorruptionError{Path: filepath.Join(st.dir, format.LogName(st.id.Kind, cp.Base, true)), Stream: st.id,
			Sequence: cp.Base, Cause: errNoFile}
	}
	return nil
}

// findActiveLedger appends the base sequence of delivery.mql, which is not in its name, to those of the older files. If
// a crash interrupted a roll, the checkpointed file is renamed back to delivery.mql; the journal has what followed it.
func (o *recoverer) findActiveLedger(st *stream, bases []Sequence, active bool, cp format.Checkpoint, listed bool) ([]Sequence, error) {
	path := filepath.Join(st.dir, format.LedgerActive)
	renamed := Sequence(0)
	switch {
	case listed && slices.Contains(bases, cp.Base):
		renamed = cp.Base
	case !active && !listed && len(bases) > 0:
		renamed = bases[len(bases)-1]
	case !active:
		return bases, nil
	}
	if renamed > 0 {
		return bases, o.rename(st.dir, format.LogName(Ledger, renamed, false), format.LedgerActive)
	}
	base, err := o.ledgerBase(path)
	if errors.Is(err, ErrCorrupt) && !listed {
		// No checkpoint covers the file. Either it was never durable, or the replay will detect a gap.
		if len(bases) == 0 {
			st.activeLedgerIsStale = true
			return bases, nil
		}
		// Continue in the previous file.
		return bases, o.reactivateLedger(st, bases[len(bases)-1])
	}
	if err != nil {
		return nil, err
	}
	if listed && base != cp.Base {
		return nil, &CorruptionError{Path: path, Stream: st.id, Sequence: cp.Base,
			Cause: fmt.Errorf("the file begins with sequence %d, the checkpoint names the one that begins with %d", base, cp.Base)}
	}
	return append(bases, base), nil
}

// rename renames a file within dir and flushes dir.
func (o *recoverer) rename(dir, from, to string) error {
	for _, op := range []ring.Op{
		{Kind: ring.Rename, Path: filepath.Join(dir, from), Path2: filepath.Join(dir, to)},
		{Kind: ring.SyncDir, Path: dir},
	} {
		if _, err := o.io.Run(op); err != nil {
			return err
		}
	}
	return nil
}

// ledgerBase reads the base sequence of delivery.mql.
func (o *recoverer) ledgerBase(path string) (Sequence, error) {
	slab := o.s.o.Pool.Get(format.SegmentHeaderLen)
	if slab == nil {
		return 0, ErrNoMemory
	}
	defer slab.Release()
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly})
	if err != nil {
		return 0, err
	}
	fd := op.FD
	op, err = o.io.Run(ring.Op{Kind: ring.Read, FD: fd, Buf: slab.Bytes()[:format.SegmentHeaderLen]})
	var h format.SegmentHeader
	if err == nil {
		h, err = format.DecodeSegmentHeader(op.Buf[:op.N], Ledger)
	}
	if err != nil {
		err = format.WithPath(path, err)
	}
	_, closeErr := o.io.Run(ring.Op{Kind: ring.Close, FD: fd})
	return h.Base, errors.Join(err, closeErr)
}

var errUnaccountedFile = errors.New("neither the checkpoint table nor the journal accounts for this file, and the next " +
	"record would overwrite it: restore a consistent set of files, or remove this one")

// checkUnaccountedFiles fails if a snapshot, or a file that no checkpoint lists, lies beyond the stream's recovered
// end. Either it comes from another data directory, or the records before it are lost. Files are not checked after a
// scan, which has no table to compare them with.
func (o *recoverer) checkUnaccountedFiles(st *stream, position uint64) error {
	path := ""
	switch {
	case uint64(st.nextAddedSequence) <= position && st.id.Kind == Ledger:
		path = o.s.snapshotPath(SnapshotCursors, format.SnapshotID{})
	case uint64(st.nextAddedSequence) <= position:
		path = o.s.snapshotPath(SnapshotMetadata, o.s.snaps.metadata[len(o.s.snaps.metadata)-1])
	case o.mustScanFiles:
		return nil
	case o.o.Replicated:
		// In a cluster, files may be ahead of the commit index that the journal records, or left from before a reset.
		// The positions in the replicated log already prove that nothing is missing.
		return nil
	case st.activeLedgerIsStale && st.nextAddedSequence == format.FirstSequence:
		path = filepath.Join(st.dir, format.LedgerActive)
	default:
		i := slices.IndexFunc(st.staleBases, func(base Sequence) bool { return base >= st.nextAddedSequence })
		if i < 0 {
			return nil
		}
		path = filepath.Join(st.dir, format.LogName(st.id.Kind, st.staleBases[i], false))
	}
	return &CorruptionError{Path: path, Stream: st.id, Sequence: st.nextAddedSequence, Cause: errUnaccountedFile}
}

// checkLogs verifies the ledger and the metadata log after the replay. The journal must have supplied whatever a scan
// could not read, and snapshot, files and journal must leave no gap.
func (o *recoverer) checkLogs() error {
	for _, l := range o.logs {
		if l == nil {
			continue
		}
		if o.o.Replicated {
			// A catch-up may have installed a snapshot that no record followed. The positions in the replicated log
			// prove that nothing is missing.
			l.st.skipPastSnapshot(l.snapshotPosition)
		}
		if err := o.checkUnaccountedFiles(l.st, l.snapshotPosition); err != nil {
			// Fail without quarantining: an operator may have restored these files.
			return err
		}
		err := l.scanErr
		if err != nil && l.st.nextAddedSequence > l.scanEnd {
			err = nil // the journal supplied the unreadable records
		}
		if err == nil && l.st.quarantineErr != nil {
			err = l.st.quarantineErr
		}
		if err == nil && l.st.nextAddedSequence <= l.minRequiredSequence {
			err = l.snapshotErr
		}
		if err == nil {
			continue
		}
		if l.st.id.Kind != Metadata {
			return err
		}
		if err := o.quarantineMetadata(err); err != nil {
			return err
		}
	}
	return nil
}

// quarantineMetadata moves the metadata files to a quarantine directory, and continues without metadata.
func (o *recoverer) quarantineMetadata(cause error) error {
	st := o.logs[Metadata].st
	s := o.s
	dir := filepath.Join(s.o.Dir, format.MetadataDir)
	r := newReport(st.id, cause, s.o.Wall())
	place := filepath.Join(dir, quarantineDir, time.UnixMilli(int64(r.TimeMs)).UTC().Format("20060102T150405.000Z"))
	r.Report = filepath.Join(place, metadataReportName)
	s.log.Error("metadata is corrupt; moving it to quarantine", logevent.MetadataQuarantined.Attr(), "to", place, "err", cause)
	if err := diskio.MakeDir(o.io, place); err != nil {
		return err
	}
	// Write the report first. Once the files are gone, only it tells the next start that metadata is missing.
	if err := o.writeReport(&r); err != nil {
		return err
	}
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if err != nil {
		return err
	}
	for _, name := range slices.Clone(op.Names) {
		if name == quarantineDir {
			continue
		}
		op := ring.Op{Kind: ring.Rename, Path: filepath.Join(dir, name), Path2: filepath.Join(place, name)}
		if _, err := o.io.Run(op); err != nil {
			return err
		}
	}
	for _, d := range []string{place, dir} {
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: d}); err != nil {
			return err
		}
	}
	o.result.Metadata = &r
	o.continueWithoutMetadata()
	return nil
}

// continueWithoutMetadata removes the metadata stream and suspends checkpoints, so that the journal keeps its metadata
// records for a start that finds intact files.
func (o *recoverer) continueWithoutMetadata() {
	s, st := o.s, o.logs[Metadata].st
	o.logs[Metadata] = nil
	s.metadataQuarantined, s.checkpointsHeld = true, true
	s.snaps.metadata = nil // they were moved away too
	s.writer.discardPendingRuns(st)
	st.dropped = true // its files are closed with their last user
	s.files.closeStream(st)
	s.streams.remove(st.id)
	s.streamList = slices.DeleteFunc(s.streamList, func(x *stream) bool { return x == st })
	s.writer.dirtyStreams = slices.DeleteFunc(s.writer.dirtyStreams, func(x *stream) bool { return x == st })
}

// loadMetadataQuarantine keeps the quarantine of an earlier start in force until metadata files have been restored.
func (o *recoverer) loadMetadataQuarantine(names []string) error {
	quarantined := false
	for _, name := range names {
		_, snapshot := format.ParseMetadataSnapshotName(name)
		_, log := format.ParseLogName(Metadata, name)
		if snapshot || log {
			return nil
		}
		quarantined = quarantined || name == quarantineDir
	}
	if !quarantined {
		return nil
	}
	dir := filepath.Join(o.s.o.Dir, format.MetadataDir, quarantineDir)
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if err != nil {
		return err
	}
	for _, name := range slices.Backward(slices.Clone(op.Names)) {
		path := filepath.Join(dir, name, metadataReportName)
		b, err := o.readFile(path, maxReportBytes, 0)
		if diskio.NotExist(err) || errors.Is(err, unix.ENOTDIR) { // not a directory that a quarantine created
			continue
		}
		if err != nil {
			return err
		}
		r := decodeReport(path, StreamID{Kind: Metadata}, b)
		o.s.log.Error("metadata is still quarantined; no topic is served until it is restored", logevent.MetadataStillQuarantined.Attr(), "report", path)
		o.result.Metadata = &r
		o.continueWithoutMetadata()
		return nil
	}
	return nil
}

// writeReport writes a report durably.
func (o *recoverer) writeReport(r *QuarantineReport) error {
	b := r.encode()
	slab := o.s.o.Pool.Get(len(b))
	if slab == nil {
		return ErrNoMemory
	}
	defer slab.Release()
	n := copy(slab.Bytes(), b)
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: r.Report, Flags: ring.Create})
	if err != nil {
		return err
	}
	fd := op.FD
	for _, op := range []ring.Op{
		{Kind: ring.Write, FD: fd, Buf: slab.Bytes()[:n]},
		{Kind: ring.Sync, FD: fd},
		{Kind: ring.Close, FD: fd},
		{Kind: ring.SyncDir, Path: filepath.Dir(r.Report)},
	} {
		if _, err := o.io.Run(op); err != nil {
			return err
		}
	}
	return nil
}
