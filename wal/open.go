package wal

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

const (
	// maxParallelRecoveries is how many partitions are recovered concurrently.
	maxParallelRecoveries = 32
	// replayWritebackBytes is how many replayed bytes may accumulate in memory before they are written to files.
	replayWritebackBytes = 8 << 20
)

// Open recovers a journal and its store, or creates them. It replays only the rounds after the last checkpoint, so its
// duration does not depend on the amount of older data. Replayed records are passed to h, and written to their files if
// those lack them.
//
// A torn tail of the journal is cut and reported in Recovery.Torn; the package comment explains how it is told from
// corruption. A corrupt partition, or corrupt metadata, is quarantined and reported. Anything else, such as a newer
// format or a corrupt journal or ledger, is an error and leaves the files as they are.
//
// disk is used for the recovery and then belongs to the store. Give the journal its own with SetDisk.
func Open(o OpenOptions, disk diskio.Waiter, h Handler) (*Journal, *Store, *Recovery, error) {
	begin := o.now()
	if o.Journal.Dir == "" {
		o.Journal.Dir = format.JournalPath(o.Store.Dir, o.Journal.ID)
	}
	if o.Journal.ID != o.Store.Journal {
		return nil, nil, nil, fmt.Errorf("open: the store is for journal %d, not %d", o.Store.Journal, o.Journal.ID)
	}
	s, err := newStore(o.Store, disk)
	if err != nil {
		return nil, nil, nil, err
	}
	s.journalDir = o.Journal.Dir
	o.Journal.Stamped, s.replicated, s.hasPeers = o.Replicated, o.Replicated, o.Replicated && !o.Alone
	op := &recoverer{o: o, disk: disk, io: diskio.NewBlocking(disk), s: s, handler: h, result: &Recovery{
		FirstSequences: map[StreamID]Sequence{}, LastSequences: map[StreamID]Sequence{}, LastTimes: map[StreamID]uint64{},
		FirstStored: map[StreamID]Sequence{},
	}}
	j, err := op.open()
	if err != nil {
		op.releaseAfterFailure()
		return nil, nil, nil, fmt.Errorf("open %s: %w", o.Store.Dir, err)
	}
	op.result.Duration = o.now() - begin
	return j, s, op.result, nil
}

func (o *OpenOptions) now() time.Duration {
	if o.Now == nil {
		return 0
	}
	return o.Now()
}

// recoverer holds the state of one call of Open.
type recoverer struct {
	o       OpenOptions
	disk    diskio.Waiter
	io      *diskio.Blocking
	s       *Store
	handler Handler
	result  *Recovery

	checkpointTable format.Table
	// hasTable is set if a checkpoint table was read. Any file that the table omits is then newer than it, and the
	// journal has its records. Without a table, that holds only if the journal still has its first round.
	hasTable             bool
	mustScanFiles        bool
	streamEndSearchBegun bool // findStreamEnds has run
	// journalLost says that the scanned files were written from an earlier journal than the present one.
	journalLost bool
	// runFilesRemovedUpTo is the last round whose run files may have been removed, so that the journal lacks records.
	runFilesRemovedUpTo RoundNumber
	// highestEpoch is the highest leader epoch in the records and snapshots read so far.
	highestEpoch Epoch
	// tableSlotDamaged is set if one slot of the table is unreadable: torn by a power cut, or corrupted later.
	tableSlotDamaged bool
	checkpointRows   map[StreamID]format.Checkpoint
	// lowerBounds holds checkpoints that a stream must reach but may exceed: the rows of the older slot if the newer
	// one is lost, and the rows marked unknownEndOffset.
	lowerBounds    map[StreamID]format.Checkpoint
	firstSequences map[StreamID]Sequence // of the partitions that were trimmed or reset
	deletedTopics  map[uint16]struct{}
	scannedStreams []scannedStream
	logs           [Metadata + 1]*logRecovery
	// unwrittenRounds are the rounds whose messages may not be in files yet, each with a reference.
	unwrittenRounds []*Round

	// filter selects the committed rounds in a cluster. lastApplied is the last round that was replayed.
	filter      commitFilter
	lastApplied RoundNumber
}

// scannedStream records where and why the scan of a stream without a checkpoint ended.
type scannedStream struct {
	st          *stream
	next        Sequence
	err         error
	hasTornTail bool // err says only that the newest file ends in an incomplete write
}

func (o *recoverer) open() (*Journal, error) {
	s := o.s
	s.recovering, s.pausesDisabled = true, true
	for _, step := range []func() error{o.makeLayout, o.readTable, o.readDedup, o.confirmTable, o.readTopics} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if o.hasTable {
		if err := o.findStreamEnds(); err != nil {
			return nil, err
		}
	}
	// Files that an operator restored may have a higher epoch than the journal, so the new epoch must exceed both.
	r := journal.Replay{
		From: o.checkpointTable.Point.Round, Round: o.replayStandalone, InitialRound: o.initialRound,
		Above: func() Epoch { return o.highestEpoch },
	}
	r.Removed = o.checkRemovedRuns
	if o.hasPeers() {
		r.InitialRound = o.initialRoundWithPeers
	}
	if o.o.Replicated {
		r.Above = nil // the cluster assigns the leader epochs
		o.filter.apply = o.replayCommitted
		o.filter.resumeAt(o.checkpointTable.Point.Log)
		o.filter.startUnknown = o.o.Alone && !o.hasTable
		o.lastApplied = o.checkpointTable.Point.Round
		r.Round, r.Committed, r.Suspect, r.Made = o.filter.addRound, func() RoundNumber { return o.lastApplied }, o.suspectHook(), o.o.Made
	}
	// Recover replays the chain of rounds and classifies its end. A torn tail is cut and returned in found.Torn.
	// Corruption is an error, unless r.Suspect accepts it.
	j, found, err := journal.Recover(o.disk, o.o.Journal, r)
	if err != nil {
		return nil, err
	}
	if !o.streamEndSearchBegun {
		// There is neither a table nor a committed round, so the files must be empty.
		o.mustScanFiles = true
		if err = o.findStreamEnds(); err == nil {
			err = o.requireNoRecords()
		}
	}
	if err == nil {
		o.reportDedupAhead(j, found)
		err = o.finishRecovery(found)
	}
	if err != nil {
		return nil, errors.Join(err, j.Close(o.disk))
	}
	// Any round in the journal, pending ones included, may hold records of a topic that is being deleted.
	for _, d := range s.drops.list {
		d.lastRound = s.lastAdded.Round
		if n := len(o.result.Pending); n > 0 {
			d.lastRound = o.result.Pending[n-1].Number
		}
	}
	o.result.Epoch = j.Epoch()
	if s.o.ScrubJournal {
		s.scrub.journal = j
	}
	return j, nil
}

// checkRemovedRuns fails if run files were removed that the table does not cover: their records cannot be replayed.
func (o *recoverer) checkRemovedRuns(upTo RoundNumber) error {
	o.runFilesRemovedUpTo = upTo
	if o.hasTable && o.checkpointTable.Point.Round < upTo {
		return &CorruptionError{Path: o.s.journalDir, Round: o.checkpointTable.Point.Round + 1, Cause: fmt.Errorf(
			"rounds up to %d are in the segments, but the journal is complete only from round %d",
			o.checkpointTable.Point.Round, upTo+1)}
	}
	return nil
}

// hasPeers reports whether other nodes rely on this one to keep what it has acknowledged as durable.
func (o *recoverer) hasPeers() bool { return o.o.Replicated && !o.o.Alone }

// errNoTable is returned for a cluster node that has no checkpoint table and whose journal lacks its first round. A
// standalone broker scans its files instead, but a scan cannot prove that nothing acknowledged is missing.
var errNoTable = errors.New("there is no readable checkpoint table, and the journal no longer holds its first round: " +
	"cannot determine which records are durable")

// requireNoRecords fails if any stream has records or is quarantined. It is used when a cluster node's journal has no
// committed round that could account for them.
func (o *recoverer) requireNoRecords() error {
	for _, st := range o.s.streamList {
		if st.nextAddedSequence > format.FirstSequence || st.quarantineErr != nil {
			return &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.nextAddedSequence, Cause: journal.ErrNoRounds}
		}
	}
	return nil
}

// initialRound returns the round after which a standalone broker starts a new journal if it has none. It scans the
// files, which may have outlived an earlier journal. If they have, the new journal omits round 1: otherwise a crash
// before the first checkpoint would make the next start treat the journal as complete and discard the files.
func (o *recoverer) initialRound() (RoundNumber, error) {
	o.mustScanFiles = true
	if err := o.findStreamEnds(); err != nil {
		return 0, err
	}
	if o.highestEpoch == 0 && !slices.ContainsFunc(o.s.streamList, (*stream).hasFiles) {
		return 0, nil
	}
	o.s.log.Warn("journal is missing; starting a new one, and records not yet written to segments are lost", logevent.JournalMissing.Attr(),
		"epoch", o.highestEpoch+1)
	o.result.JournalLost, o.journalLost = true, true
	o.reportDedupGap(1)
	return max(1, o.purgedRound()), o.skipToSnapshots() // skipPurged must not apply to the new rounds
}

// initialRoundWithPeers is initialRound for a node with peers: it refuses files without a journal. The check must come
// before round 1 is written, after which a start would treat the journal as complete and discard the files.
func (o *recoverer) initialRoundWithPeers() (RoundNumber, error) {
	o.mustScanFiles = true
	if err := o.findStreamEnds(); err != nil {
		return 0, err
	}
	return 0, o.requireNoRecords()
}

// hasFiles reports whether recovery found any trace of the stream.
func (st *stream) hasFiles() bool {
	return st.nextAddedSequence > format.FirstSequence || st.quarantineErr != nil || st.activeLedgerIsStale || len(st.staleBases) > 0
}

// findStreamEnds determines where each stream's files end.
func (o *recoverer) findStreamEnds() error {
	o.streamEndSearchBegun = true
	for _, step := range []func() error{o.readPartitions, o.readLedger, o.readMetadata, o.reapplySnapshotSkips} {
		if err := step(); err != nil {
			return err
		}
	}
	o.s.checkpointedRound = o.checkpointTable.Point.Round
	o.s.lastAdded, o.s.lastWritten = o.checkpointTable.Point, o.checkpointTable.Point
	return nil
}

// makeLayout creates the shard's directories and flushes them.
func (o *recoverer) makeLayout() error {
	if err := o.checkMounts(); err != nil {
		return err
	}
	dirs := []string{
		o.s.o.Dir, o.s.journalDir, filepath.Join(o.s.o.Dir, format.TopicsDir),
		filepath.Join(o.s.o.Dir, format.LedgerDir, strconv.Itoa(o.s.o.Journal)),
	}
	if o.s.o.Journal == 0 {
		dirs = append(dirs, filepath.Join(o.s.o.Dir, format.MetadataDir))
	}
	for _, dir := range dirs {
		if err := diskio.MakeDir(o.io, dir); err != nil {
			return err
		}
		// A killed process may have left directory entries unflushed. Recovery relies on the names that it finds and
		// may remove what they replace, so they must be durable first.
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: dir}); err != nil {
			return err
		}
	}
	return nil
}

// checkMounts refuses to start if topics exist but the journals' directory is empty, which suggests an unmounted
// device. A new journal there would later conflict with the old one, with other messages at the same sequences.
func (o *recoverer) checkMounts() error {
	if o.hasPeers() {
		return nil // the peers have the data; see OpenOptions.Made
	}
	journal, topics := filepath.Dir(o.s.journalDir), filepath.Join(o.s.o.Dir, format.TopicsDir)
	empty, err := o.emptyDir(journal)
	if err != nil || !empty {
		return err
	}
	if none, err := o.emptyDir(topics); err != nil || none || !o.exists(topics) {
		return err
	}
	return fmt.Errorf("%s is empty, but topics exist: if it is a mount point, mount it; if the journal is lost, create any file in that "+
		"directory to start with the messages that remain", journal)
}

// emptyDir reports whether dir exists and is empty, apart from lost+found.
func (o *recoverer) emptyDir(dir string) (bool, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if diskio.NotExist(err) {
		return false, nil
	}
	return err == nil && !slices.ContainsFunc(op.Names, func(name string) bool { return name != lostFound }), err
}

func (o *recoverer) exists(path string) bool {
	_, err := o.io.Run(ring.Op{Kind: ring.Stat, Path: path})
	return err == nil
}

// maxReadsUntilTwoAgree limits the reads of readUntilTwoAgree.
const maxReadsUntilTwoAgree = 6

// readUntilTwoAgree reads a whole file with direct I/O until two reads agree, or maxReadsUntilTwoAgree times. A faulty
// disk may return an earlier version of the file, whose checksums are valid too. Empty reads are ignored as
// misdirected, because files are renamed into place only once they have content.
func (o *recoverer) readUntilTwoAgree(path string, limit int64) (b []byte, err error) {
	for range maxReadsUntilTwoAgree {
		again, err := o.readFile(path, limit, ring.Direct)
		if err != nil {
			return again, err
		}
		if len(again) > 0 && bytes.Equal(again, b) {
			break
		}
		if len(again) > 0 {
			b = again
		}
	}
	return b, nil
}

// readFile reads a whole file onto the heap. ring.Direct bypasses the page cache, which after a failed flush may hold
// data that will never reach the disk.
func (o *recoverer) readFile(path string, limit int64, flags ring.OpenFlags) ([]byte, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly | flags})
	if err != nil {
		return nil, err
	}
	fd := op.FD
	b, err := o.readFD(path, fd, limit)
	_, closeErr := o.io.Run(ring.Op{Kind: ring.Close, FD: fd})
	return b, errors.Join(err, closeErr)
}

func (o *recoverer) readFD(path string, fd int, limit int64) ([]byte, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.Stat, FD: fd})
	if err != nil {
		return nil, err
	}
	size := op.Size
	if err := checkSizeLimit(size, limit); err != nil {
		return nil, &CorruptionError{Path: path, Cause: err}
	}
	slab := o.s.o.Pool.Get(roundUpToBlock(min(size, scanWindowBytes)))
	if slab == nil {
		return nil, ErrNoMemory
	}
	defer slab.Release()
	b := make([]byte, 0, size)
	for int64(len(b)) < size {
		part := slab.Bytes()[:roundUpToBlock(min(size-int64(len(b)), scanWindowBytes))]
		op, err := o.io.Run(ring.Op{Kind: ring.Read, FD: fd, Off: int64(len(b)), Buf: part})
		if err != nil {
			return nil, err
		}
		if op.N == 0 {
			break
		}
		b = append(b, part[:min(int64(op.N), size-int64(len(b)))]...)
		if op.N%ring.BlockSize != 0 {
			break // end of file, even if Stat reported more
		}
	}
	return b, nil
}

// replayStandalone replays a round of a standalone broker's journal. It refuses rounds written by a cluster node.
func (o *recoverer) replayStandalone(r *Round) error {
	if _, stamped := r.Position(); stamped {
		return &CorruptionError{Path: o.s.journalDir, Round: r.Number, Cause: journal.ErrPosition}
	}
	return o.replayCommitted(r)
}

// replayCommitted passes a committed round to the handler and to the store, whose files may lack its records.
func (o *recoverer) replayCommitted(r *Round) error {
	o.lastApplied = r.Number
	if !o.streamEndSearchBegun {
		// There is no table. If the journal is complete from round 1, it can rebuild every file. Otherwise the files
		// hold records that it lacks, and must be scanned.
		o.mustScanFiles = r.Number > 1 || o.purgedRound() > 0 || o.runFilesRemovedUpTo > 0
		o.journalLost = r.Number == 2 // see initialRound: a new journal that had no checkpoint yet
		if o.mustScanFiles && o.hasPeers() {
			return &CorruptionError{Path: filepath.Join(o.s.journalDir, format.TableFile), Round: r.Number, Cause: errNoTable}
		}
		if err := o.findStreamEnds(); err != nil {
			return err
		}
		o.reportDedupGap(max(r.Number-1, o.runFilesRemovedUpTo))
	}
	if r.Number <= o.runFilesRemovedUpTo { // only without a table; a checkpoint has covered these records
		r.Entries = slices.DeleteFunc(r.Entries, func(e Entry) bool { return e.Stream.Kind == Messages })
	}
	o.skipPurged(r)
	if err := o.replayToHandler(r); err != nil {
		return err
	}
	o.result.Rounds++
	o.result.Bytes += int64(r.Bytes())
	o.skipDeletedTopics(r)
	r.Retain()
	before := o.s.writer.pendingBytes
	if err := o.s.Add(r); err != nil {
		return err
	}
	if o.s.writer.pendingBytes > before {
		o.retainUnwritten(r)
	}
	if o.s.writer.pendingBytes >= replayWritebackBytes {
		return o.writeBackReplayed()
	}
	return nil
}

// replayToHandler passes a round's records to the handler, except for messages of deleted topics and messages that the
// deduplication snapshot covers.
func (o *recoverer) replayToHandler(r *Round) error {
	var rec Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == Replica || e.Stream == ControlStream() {
			continue
		}
		if e.Stream.Kind == Messages {
			if _, gone := o.deletedTopics[e.Stream.Topic]; gone || uint64(r.Number) <= o.s.snaps.dedupPosition {
				continue
			}
		}
		for it := Records(r.Data(e)); it.Next(&rec); {
			err := o.handleRecord(e.Stream, &rec, true)
			if err != nil && e.Stream.Kind == Metadata && quarantinesMetadata(err) {
				err = o.quarantineMetadata(err)
			}
			if err != nil {
				return err
			}
			if e.Stream.Kind == Messages {
				o.result.LastTimes[e.Stream] = rec.TimestampMs
			}
		}
	}
	return nil
}

// releaseAfterFailure closes the files and frees the memory of a failed recovery.
func (o *recoverer) releaseAfterFailure() {
	s := o.s
	o.filter.dropPendingFrom(0)
	if s.err == nil {
		s.err = format.ErrFailed // keeps new operations from starting
	}
	wait := func() bool {
		for s.opsInFlight > 0 {
			if o.disk.WaitOne() != nil {
				return false
			}
		}
		return true
	}
	if !wait() {
		return // operations in flight still use their buffers
	}
	s.closeAll()
	s.discardAll()
	for _, r := range o.unwrittenRounds {
		r.Release()
	}
	if wait() {
		s.freeBuffers()
	}
}
