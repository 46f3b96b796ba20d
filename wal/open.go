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
	// openParallel is how many partitions are looked at at once.
	openParallel = 32
	// spillBytes is how much of the replayed journal waits in memory before it is written to files.
	spillBytes = 8 << 20
)

// Open recovers a journal and the files behind it, or makes them. Recovery starts at the checkpoints and replays the
// journal above them; what lies below isn't read, so that its time doesn't depend on how much that is. Records are handed
// to h and, where their files don't have them yet, written out in passing.
//
// disk drives the recovery and is the store's afterwards; the journal gets its own by SetDisk. A partition whose files
// can't be trusted is quarantined and reported, so is the metadata; everything else that is wrong (a newer format, a
// damaged journal or ledger) is an error and leaves the files as they are.
func Open(o OpenOptions, disk Waiter, h Handler) (*Journal, *Store, *Recovery, error) {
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
	o.Journal.Stamped, s.replicated, s.copies = o.Replicated, o.Replicated, o.Replicated && !o.Alone
	op := &opener{o: o, disk: disk, io: diskio.NewBlocking(disk), s: s, h: h, rec: &Recovery{
		FirstSequences: map[StreamID]Sequence{}, LastSequences: map[StreamID]Sequence{}, LastTimes: map[StreamID]uint64{},
	}}
	j, err := op.open()
	if err != nil {
		op.abandon()
		return nil, nil, nil, fmt.Errorf("open %s: %w", o.Store.Dir, err)
	}
	op.rec.Duration = o.now() - begin
	return j, s, op.rec, nil
}

func (o *OpenOptions) now() time.Duration {
	if o.Now == nil {
		return 0
	}
	return o.Now()
}

// opener is one recovery.
type opener struct {
	o    OpenOptions
	disk Waiter
	io   *diskio.Blocking
	s    *Store
	h    Handler
	rec  *Recovery

	table format.Table
	// found says that there is a table. Then whatever it doesn't name came after it and is in the journal. Without one it
	// is so if the journal goes back to its first round; otherwise the files must be scanned to know where they end.
	found bool
	scan  bool
	read  bool // the files were looked at
	// journalLost says that the scanned files were written from an earlier journal than the present one.
	journalLost bool
	// removed is the round up to which the journal may lack records, because their run files are gone.
	removed RoundNumber
	// newest is the highest leader epoch of all that was read of the files.
	newest Epoch
	// badSlot says that one of the table's slots can't be read: torn by a power cut, or damaged since.
	badSlot bool
	rows    map[StreamID]format.Checkpoint
	// floors are the rows of the older slot where the newer one is lost, and those with unknownEnd: streams may go further.
	floors  map[StreamID]format.Checkpoint
	begins  map[StreamID]Sequence // partitions that began anew
	deleted map[uint16]struct{}
	scanned []scannedStream
	logs    [Metadata + 1]*logState
	// unwritten are the rounds whose messages may not be in files yet, each with a reference.
	unwritten []*Round

	// gate decides, in a cluster, which rounds are committed; given is the newest one that was.
	gate  gate
	given RoundNumber
}

// scannedStream is a stream without a checkpoint: where reading it ended, and why.
type scannedStream struct {
	st   *stream
	next Sequence
	err  error
	torn bool // err says only that the newest file ends in an incomplete write
}

func (o *opener) open() (*Journal, error) {
	s := o.s
	s.recovering, s.unpaced = true, true
	for _, step := range []func() error{o.makeLayout, o.readTable, o.readDedup, o.readTopics} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if o.found {
		if err := o.readFiles(); err != nil {
			return nil, err
		}
	}
	// Files that somebody has put back may know of later starts than the journal.
	r := journal.Replay{From: o.table.Point.Round, Round: o.round, Anew: o.anew, Above: func() Epoch { return o.newest }}
	r.Removed = o.runsRemoved
	if o.counted() {
		r.Anew = o.anewCounted
	}
	if o.o.Replicated {
		r.Above = nil // epochs are the cluster's
		o.gate.give = o.committed
		o.gate.resume(o.table.Point.Log)
		o.gate.anywhere = o.o.Alone && !o.found
		o.given = o.table.Point.Round
		r.Round, r.Committed, r.Suspect, r.Made = o.gate.take, func() RoundNumber { return o.given }, o.keepingTails(), o.o.Made
	}
	j, found, err := journal.Recover(o.disk, o.o.Journal, r)
	if err != nil {
		return nil, err
	}
	if !o.read {
		// Not one committed round.
		o.scan = true
		if err = o.readFiles(); err == nil {
			err = o.nothingThere()
		}
	}
	if err == nil {
		o.checkDedup(j, found)
		err = o.settle(found)
	}
	if err != nil {
		return nil, errors.Join(err, j.Close(o.disk))
	}
	for _, d := range s.drops.list {
		d.last = s.added.Round
		if n := len(o.rec.Pending); n > 0 {
			d.last = o.rec.Pending[n-1].Number
		}
	}
	o.rec.Epoch = j.Epoch()
	if s.o.ScrubJournal {
		s.scrub.journal = j
	}
	return j, nil
}

// runsRemoved refuses a table that is older than the removal of run files.
func (o *opener) runsRemoved(upTo RoundNumber) error {
	if o.removed = upTo; o.found && o.table.Point.Round < upTo {
		return &CorruptionError{Path: o.s.journalDir, Round: o.table.Point.Round + 1, Cause: fmt.Errorf(
			"rounds up to %d are in the segments, but the journal is complete only from round %d",
			o.table.Point.Round, upTo+1)}
	}
	return nil
}

// counted tells whether other nodes count on this one to have what it has vouched for.
func (o *opener) counted() bool { return o.o.Replicated && !o.o.Alone }

// errNoTable refuses a cluster node's files without a checkpoint table whose journal doesn't go back to its first round.
// A node on its own reads the files to see how far they go; here they may lack what others count on this one to have.
var errNoTable = errors.New("there is no readable checkpoint table, and the journal no longer holds its first round: " +
	"cannot determine which records are durable")

// nothingThere refuses files of a cluster node whose journal has not one round.
func (o *opener) nothingThere() error {
	for _, st := range o.s.order {
		if st.next > format.FirstSequence || st.bad != nil {
			return &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.next, Cause: journal.ErrNoRounds}
		}
	}
	return nil
}

// anew says behind which round the journal of a node on its own begins that has not one, and reads the files: they may be all
// that is left, the journal being gone. Until there is a checkpoint table every start must read them again, and not take them for
// what the journal has from its first round on: so there is no round 1 then.
func (o *opener) anew() (RoundNumber, error) {
	o.scan = true
	if err := o.readFiles(); err != nil {
		return 0, err
	}
	if o.newest == 0 && !slices.ContainsFunc(o.s.order, (*stream).hasFiles) {
		return 0, nil
	}
	o.s.log.Warn("journal is missing; starting a new one, and records not yet written to segments are lost", logevent.JournalMissing.Attr(),
		"epoch", o.newest+1)
	o.rec.JournalLost, o.journalLost = true, true
	o.needDedup(1)
	return max(1, o.purgedRound()), o.skipToSnapshots() // skipPurged must not apply to the new rounds
}

// anewCounted is anew for a node that others count on: it refuses files without a journal. That comes before anything is written: behind a
// first round the files would be taken for what the journal has.
func (o *opener) anewCounted() (RoundNumber, error) {
	o.scan = true
	if err := o.readFiles(); err != nil {
		return 0, err
	}
	return 0, o.nothingThere()
}

// hasFiles tells whether recovery has found anything of a stream.
func (st *stream) hasFiles() bool {
	return st.next > format.FirstSequence || st.bad != nil || st.staleActive || len(st.stale) > 0
}

// readFiles finds out where every stream's files end.
func (o *opener) readFiles() error {
	o.read = true
	for _, step := range []func() error{o.readPartitions, o.readLedger, o.readMetadata, o.repeatSkips} {
		if err := step(); err != nil {
			return err
		}
	}
	o.s.durable = o.table.Point.Round
	o.s.added, o.s.written = o.table.Point, o.table.Point
	return nil
}

// makeLayout makes the directories, durably.
func (o *opener) makeLayout() error {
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
		// What is found under its name counts, and what it replaces may be gone by then: a start that was killed may have
		// left the name undurable.
		if _, err := o.io.Run(ring.Op{Kind: ring.SyncDir, Path: dir}); err != nil {
			return err
		}
	}
	return nil
}

// checkMounts refuses a journal's directory with nothing in it beside one with topics: it is the mount point of a device that isn't
// mounted. A journal that begins anew there would be in the way of the old one later, with other messages under the same numbers.
func (o *opener) checkMounts() error {
	if o.counted() {
		return nil // others have what is missing: see errJournalGone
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

// emptyDir tells whether a directory is there and has nothing in it.
func (o *opener) emptyDir(dir string) (bool, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.ReadDir, Path: dir})
	if diskio.NotExist(err) {
		return false, nil
	}
	return err == nil && !slices.ContainsFunc(op.Names, func(name string) bool { return name != lostFound }), err
}

func (o *opener) exists(path string) bool {
	_, err := o.io.Run(ring.Op{Kind: ring.Stat, Path: path})
	return err == nil
}

// sureReads is how often a file is read at most until the disk has said the same twice.
const sureReads = 6

// readSure returns a whole file in Go's memory as the disk has it, read until that has said the same twice: a read may be given what was
// there before, which is as whole as what is there now. One that gets nothing was given a place behind the file's end: files get their names
// once they have content.
func (o *opener) readSure(path string, limit int64) (b []byte, err error) {
	for range sureReads {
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

// readFile returns a whole file in Go's memory. With flags ring.Direct it is what the disk has: behind a flush that failed the page
// cache has what no later flush writes.
func (o *opener) readFile(path string, limit int64, flags ring.OpenFlags) ([]byte, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.ReadOnly | flags})
	if err != nil {
		return nil, err
	}
	fd := op.FD
	b, err := o.readFD(path, fd, limit)
	_, closeErr := o.io.Run(ring.Op{Kind: ring.Close, FD: fd})
	return b, errors.Join(err, closeErr)
}

func (o *opener) readFD(path string, fd int, limit int64) ([]byte, error) {
	op, err := o.io.Run(ring.Op{Kind: ring.Stat, FD: fd})
	if err != nil {
		return nil, err
	}
	size := op.Size
	if err := tooLong(size, limit); err != nil {
		return nil, &CorruptionError{Path: path, Cause: err}
	}
	slab := o.s.o.Pool.Get(blocks(min(size, scanBytes)))
	if slab == nil {
		return nil, ErrNoMemory
	}
	defer slab.Release()
	b := make([]byte, 0, size)
	for int64(len(b)) < size {
		part := slab.Bytes()[:blocks(min(size-int64(len(b)), scanBytes))]
		op, err := o.io.Run(ring.Op{Kind: ring.Read, FD: fd, Off: int64(len(b)), Buf: part})
		if err != nil {
			return nil, err
		}
		if op.N == 0 {
			break
		}
		b = append(b, part[:min(int64(op.N), size-int64(len(b)))]...)
		if op.N%ring.BlockSize != 0 {
			break // the file's end, whatever its size was said to be
		}
	}
	return b, nil
}

// readTable reads the checkpoint table. A table without a valid slot is no table: everything is found by scanning, and
// what the journal doesn't have any more is missed there.
func (o *opener) readTable() error {
	o.rows, o.begins = map[StreamID]format.Checkpoint{}, map[StreamID]Sequence{}
	o.floors = map[StreamID]format.Checkpoint{}
	path := filepath.Join(o.s.journalDir, format.TableFile)
	b, err := o.readSure(path, 2*int64(format.TableSlotBytes(format.MaxTableRows)))
	if diskio.NotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	slot := len(b) / 2 &^ (ring.BlockSize - 1)
	for i := range 2 {
		t, ok, err := format.DecodeTable(b[i*slot:(i+1)*slot], o.s.o.Journal)
		var version *VersionError
		switch {
		case errors.As(err, &version):
			return format.WithPath(path, err)
		case err != nil:
			o.badSlot = true
			o.s.log.Warn("checkpoint table slot is torn or corrupt; using the other slot", logevent.CheckpointSlotDamaged.Attr(),
				"slot", i, "err", format.WithPath(path, err))
		case ok && t.SlotBytes == slot && (!o.found || t.Generation > o.table.Generation):
			o.table, o.found = t, true
		}
	}
	if !o.found {
		o.s.log.Error("checkpoint table is unreadable; scanning segments instead", logevent.CheckpointTableLost.Attr(), "path", path)
		return nil
	}
	for _, r := range o.table.Rows {
		if r.Offset == unknownEnd {
			o.floors[r.Stream] = r.Checkpoint
		} else {
			o.rows[r.Stream] = r.Checkpoint
		}
	}
	for _, b := range o.table.Begins {
		o.begins[b.Stream] = b.First
	}
	op, err := o.io.Run(ring.Op{Kind: ring.Open, Path: path})
	if err != nil {
		return err
	}
	w := &o.s.table
	// What it says counts from now on: a broker that was killed may not have lived to make it durable.
	if _, err := o.io.Run(ring.Op{Kind: ring.Sync, FD: op.FD}); err != nil {
		_, _ = o.io.Run(ring.Op{Kind: ring.Close, FD: op.FD}) // the first error counts
		return fmt.Errorf("flush checkpoint table %s: %w", path, err)
	}
	w.fd, w.slotBytes, w.generation, w.point, w.rebuilt = op.FD, slot, o.table.Generation, o.table.Point, true
	if o.badSlot {
		return o.fallBack(path)
	}
	return nil
}

// round takes a round of the journal of a node on its own.
func (o *opener) round(r *Round) error {
	if _, stamped := r.Position(); stamped {
		return &CorruptionError{Path: o.s.journalDir, Round: r.Number, Cause: journal.ErrPosition}
	}
	return o.committed(r)
}

// committed takes a committed round of the journal that may not be in the files.
func (o *opener) committed(r *Round) error {
	o.given = r.Number
	if !o.read {
		o.scan = r.Number > 1 || o.purgedRound() > 0 || o.removed > 0
		o.journalLost = r.Number == 2 // see anew; the start that began it ended before its first checkpoint
		if o.scan && o.counted() {
			return &CorruptionError{Path: filepath.Join(o.s.journalDir, format.TableFile), Round: r.Number, Cause: errNoTable}
		}
		if err := o.readFiles(); err != nil {
			return err
		}
		o.needDedup(max(r.Number-1, o.removed))
	}
	if r.Number <= o.removed { // only without a table; a checkpoint has covered these records
		r.Entries = slices.DeleteFunc(r.Entries, func(e Entry) bool { return e.Stream.Kind == Messages })
	}
	o.skipPurged(r)
	if err := o.handOver(r); err != nil {
		return err
	}
	o.rec.Rounds++
	o.rec.Bytes += int64(r.Bytes())
	o.passDeleted(r)
	r.Retain()
	before := o.s.writer.pending
	if err := o.s.Add(r); err != nil {
		return err
	}
	if o.s.writer.pending > before {
		o.keep(r)
	}
	if o.s.writer.pending >= spillBytes {
		return o.spill()
	}
	return nil
}

// handOver gives the records of a round to the handler.
func (o *opener) handOver(r *Round) error {
	var rec Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == Replica || e.Stream == ControlStream() {
			continue
		}
		if e.Stream.Kind == Messages {
			if _, gone := o.deleted[e.Stream.Topic]; gone || uint64(r.Number) <= o.s.snaps.dedup {
				continue
			}
		}
		for it := Records(r.Data(e)); it.Next(&rec); {
			err := o.record(e.Stream, &rec, true)
			if err != nil && e.Stream.Kind == Metadata && untrusted(err) {
				err = o.quarantineMetadata(err)
			}
			if err != nil {
				return err
			}
			if e.Stream.Kind == Messages {
				o.rec.LastTimes[e.Stream] = rec.TimestampMs
			}
		}
	}
	return nil
}

// abandon gives everything back after a failure.
func (o *opener) abandon() {
	s := o.s
	o.gate.drop(0)
	if s.err == nil {
		s.err = ErrFailed // nothing new begins
	}
	wait := func() bool {
		for s.inflight > 0 {
			if o.disk.WaitOne() != nil {
				return false
			}
		}
		return true
	}
	if !wait() {
		return // what is in flight still owns its memory
	}
	s.closeAll()
	s.discardAll()
	for _, r := range o.unwritten {
		r.Release()
	}
	if wait() {
		s.freeBuffers()
	}
}
