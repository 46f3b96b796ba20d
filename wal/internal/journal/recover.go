package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Recovery describes what Recover found.
type Recovery struct {
	// Created is set if there was no journal, or if no round was ever written to it.
	Created bool
	// Oldest is the first round that was replayed or, if none follows Replay.From, the one that would have been. Last
	// is the newest round before this start's START round, or 0 in a new journal.
	Oldest, Last format.RoundNumber
	// Epoch is the epoch of the round Last.
	Epoch format.Epoch
	// Rounds and Bytes count what was replayed.
	Rounds int
	Bytes  int64
	// Torn describes the torn tail: a write after Last that nothing shows to have been durable. It is nil if the
	// journal ended cleanly.
	Torn error
	// Suspect describes the corruption that Replay.Suspect accepted: once-durable rounds are missing. Otherwise it is
	// nil.
	Suspect error
	// RunFiles is set if run files were found. ReleaseRunFiles(Last) allows their removal.
	RunFiles bool
	// MarkLost is set if the mark file was missing, in which case it was created again, or if both of its slots were
	// unreadable.
	MarkLost bool
}

// Replay holds the checkpoint from which Recover starts, and its callbacks.
type Replay struct {
	// From is the checkpoint: the newest round whose contents are durable outside the journal, as passed to Trim. It is
	// 0 if there is none.
	From format.RoundNumber
	// Removed, if set, is called before the replay with the round up to which run files may have been removed. Those
	// rounds are replayed without the records that their run files held.
	Removed func(format.RoundNumber) error
	// Round is called for every round after From. It borrows the round.
	Round func(*Round) error
	// Committed, if set, returns the newest replayed round that is committed. If it is nil, all of them are.
	Committed func() format.RoundNumber
	// InitialRound, if set, is called if the journal has no round at all, before the first is written. Numbering
	// continues after the round that it returns.
	InitialRound func() (format.RoundNumber, error)
	// Above, if set, is called after the replay and returns the highest epoch known outside the journal. This start
	// gets a higher one.
	Above func() format.Epoch
	// Suspect, if set, lets the journal open although durable rounds are missing. It is called with the reason before
	// any round is written or erased. If it returns an error, recovery fails.
	Suspect func(error) error
	// Made says that the journal existed before, so that Suspect is also called if it has no files.
	Made bool
}

var (
	ErrFileShort    = errors.New("the file is shorter than its header says")
	ErrNoRounds     = errors.New("no round can be read, though rounds were durable")
	errJournalGone  = errors.New("the journal is missing: if it has its own device, check that the device is mounted")
	errMarkMismatch = errors.New("the round contradicts the mark file")
	errClosed       = errors.New("the journal is closed")
	// errStaleRound does not indicate damage: a recycled file still holds the rounds of its previous use.
	errStaleRound = errors.New("left over from the file's earlier use")
)

// lostRoundsError is the cause of a CorruptionError where rounds are missing that are known to have been durable.
type lostRoundsError struct {
	// durableUpTo is the newest round known to have been durable, and evidence names the proof.
	durableUpTo format.RoundNumber
	evidence    string
	// readErr says why the first missing round could not be read.
	readErr error
}

func (e *lostRoundsError) Error() string {
	return fmt.Sprintf("rounds up to %d were durable according to %s, but this round is unreadable: %v", e.durableUpTo, e.evidence, e.readErr)
}

func (e *lostRoundsError) Unwrap() error { return e.readErr }

// Recover opens or creates the journal in opts.Dir and passes each round after p.From to p.Round, in order, START
// rounds included. p.Round may Retain the round. If it returns an error, recovery fails.
//
// The round after p.From must be in the journal, or be the next one to be written. If p.From is 0, the replay begins at
// the oldest round present, Recovery.Oldest. If that is not 1, the caller has lost its checkpoint and must check for
// itself that its other files hold the earlier rounds.
//
// The journal ends where the chain of rounds ends. What follows is discarded as a torn tail, unless there is proof that
// the first missing round was durable; the package comment lists the proofs. In that case the journal is corrupt, and
// opens only if p.Suspect allows it. When Recover succeeds, all replayed rounds are durable, and so is the START round
// of a new epoch after them.
func Recover(disk diskio.Waiter, opts JournalOptions, p Replay) (*Journal, *Recovery, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, nil, err
	}
	rc := &recoverer{
		opts: opts, disk: disk, io: diskio.NewBlocking(disk), Replay: p,
		j: &Journal{opts: opts, disk: disk, mark: markWriter{fd: -1, path: markPath(opts.Dir)}},
	}
	if opts.Stamped {
		rc.j.positionReserveBytes = positionEntryLen
	}
	rc.reader = &roundReader{io: rc.io, pool: opts.Pool, journalID: opts.ID}
	rc.j.splitter.opts, rc.j.splitter.files.opts = &rc.j.opts, &rc.j.opts
	err = rc.recover()
	rc.reader.dropWindow()
	rc.runReader.close()
	if err != nil {
		rc.releaseOnFailure()
		return nil, nil, fmt.Errorf("recover journal %d: %w", opts.ID, err)
	}
	return rc.j, &rc.result, nil
}

// chainTail is the end of the chain so far: the last valid round, and the file and offset where the next one would be.
type chainTail struct {
	number format.RoundNumber
	sum    uint64
	nonce  uint64
	epoch  format.Epoch
	file   *File
	off    int64
}

// recoverer holds the state of one call of Recover.
type recoverer struct {
	opts      JournalOptions
	disk      diskio.Waiter
	io        *diskio.Blocking
	reader    *roundReader
	runReader runReader
	Replay

	j      *Journal
	result Recovery
	// files holds all journal files, by number. firstRounds holds the header of each file's first round, if that is
	// intact.
	files       []*File
	firstRounds map[*File]RoundHeader
	// chainFiles holds the files that the chain passes through, in order.
	chainFiles []*File
	mark       Mark
	tail       chainTail
}

// recover replays the chain, classifies its end, and prepares the journal for appends in a new epoch.
func (rc *recoverer) recover() error {
	if err := rc.openFiles(); err != nil {
		return err
	}
	if err := rc.openMark(); err != nil {
		return err
	}
	if err := rc.readFirstRounds(); err != nil {
		return err
	}
	if err := rc.reportRemovedRunFiles(); err != nil {
		return err
	}
	if err := rc.findReplayStart(); err != nil {
		return err
	}
	rc.reader.readAheadBytes = readWindowBytes
	endReason, err := rc.replayChain()
	if err != nil {
		return err
	}
	if err := rc.classifyTail(endReason); err != nil {
		return err
	}
	// If the whole directory was lost, so was all proof of durable rounds. Only the caller knows that there was a
	// journal.
	if len(rc.files) == 0 && rc.Made && rc.Suspect != nil {
		rc.result.Suspect = &format.CorruptionError{Path: rc.opts.Dir, Cause: errJournalGone}
		if err := rc.Suspect(rc.result.Suspect); err != nil {
			return err
		}
	}
	if rc.tail.number == 0 && rc.InitialRound != nil {
		number, err := rc.InitialRound()
		if err != nil {
			return err
		}
		rc.tail.number = number
	}
	if rc.Above != nil {
		rc.tail.epoch = max(rc.tail.epoch, rc.Above())
	}
	return rc.openEpoch()
}

// openFiles creates the directory if needed, removes the temporary files of interrupted file creations, and opens all
// journal files.
func (rc *recoverer) openFiles() error {
	if err := diskio.MakeDir(rc.io, rc.opts.Dir); err != nil {
		return err
	}
	op, err := rc.io.Run(ring.Op{Kind: ring.ReadDir, Path: rc.opts.Dir})
	if err != nil {
		return err
	}
	rc.runReader = runReader{opts: &rc.opts, io: rc.io, files: map[string]*RunFile{}}
	for _, name := range op.Names {
		rc.runReader.noteDirEntry(name)
		path := filepath.Join(rc.opts.Dir, name)
		if base, tmp := strings.CutSuffix(name, format.TmpSuffix); tmp {
			if _, ours := ParseFileName(base); ours || base == MarkName {
				if _, err := rc.io.Run(ring.Op{Kind: ring.Remove, Path: path}); err != nil {
					return err
				}
			}
			continue
		}
		number, ok := ParseFileName(name)
		if !ok {
			continue
		}
		f, err := rc.openFile(path, number)
		if err != nil {
			return err
		}
		rc.files = append(rc.files, f)
		rc.j.registerFile(f)
	}
	return nil
}

func (rc *recoverer) openFile(path string, number uint32) (*File, error) {
	op, err := rc.io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Direct})
	if err != nil {
		return nil, err
	}
	fd := op.FD
	f, err := rc.readFileHeader(path, fd, number)
	if err != nil {
		_, _ = rc.io.Run(ring.Op{Kind: ring.Close, FD: fd})
		return nil, err
	}
	f.fd = fd
	return f, nil
}

func (rc *recoverer) readFileHeader(path string, fd int, number uint32) (*File, error) {
	slab := rc.opts.Pool.Get(FileHeaderLen)
	if slab == nil {
		return nil, format.ErrNoMemory
	}
	defer slab.Release()
	b := slab.Bytes()[:FileHeaderLen]
	read := func() (*File, error) {
		op, err := rc.io.Run(ring.Op{Kind: ring.Read, FD: fd, Buf: b})
		if err != nil {
			return nil, err
		}
		if op.N < FileHeaderLen {
			return nil, &format.CorruptionError{Path: path, Offset: int64(op.N), Cause: ErrFileShort}
		}
		return DecodeFileHeader(path, b, rc.opts.ID, number)
	}
	f, err := read()
	if err != nil {
		f, err = read() // the first read may have returned wrong bytes, as in replayChain
	}
	if err != nil {
		return nil, err
	}
	op, err := rc.io.Run(ring.Op{Kind: ring.Stat, FD: fd})
	if err != nil {
		return nil, err
	}
	if op.Size < f.Size {
		return nil, &format.CorruptionError{Path: path, Offset: op.Size, Cause: ErrFileShort}
	}
	return f, nil
}

// readFirstRounds reads the first round of every file.
func (rc *recoverer) readFirstRounds() error {
	rc.firstRounds = make(map[*File]RoundHeader, len(rc.files))
	for _, f := range rc.files {
		v, err := rc.reader.readUntilTwoAgree(f, FileHeaderLen)
		if err != nil {
			return err
		}
		if v.invalidReason == nil {
			rc.firstRounds[f] = v.RoundHeader
		}
	}
	return nil
}

// reportRemovedRunFiles tells the caller up to which round run files were removed. If the journal has no round at all,
// the removal record is left over from a lost journal and is ignored.
func (rc *recoverer) reportRemovedRunFiles() error {
	if len(rc.firstRounds) == 0 || rc.runReader.removedUpTo() == 0 || rc.Removed == nil {
		return nil
	}
	return rc.Removed(rc.runReader.removedUpTo())
}

// findReplayStart picks the file in which the replay begins: the one that holds the round after the checkpoint. The
// numbers of the files' first rounds give their order in the chain, because eraseDiscardedRounds removes any first
// round that is not part of it before the chain grows.
func (rc *recoverer) findReplayStart() error {
	var start, oldest *File
	for _, f := range rc.files {
		h, ok := rc.firstRounds[f]
		if !ok {
			continue
		}
		if oldest == nil || h.Number < rc.firstRounds[oldest].Number {
			oldest = f
		}
		if h.Number <= rc.From+1 && (start == nil || h.Number > rc.firstRounds[start].Number) {
			start = f
		}
	}
	switch {
	case start != nil:
	case oldest != nil && rc.From == 0:
		// Without a checkpoint, replay everything that is left.
		start = oldest
	case oldest != nil:
		return &format.CorruptionError{Path: oldest.path, Offset: FileHeaderLen, Round: rc.From + 1, Cause: fmt.Errorf(
			"rounds up to %d are in the segments, but the journal's oldest is %d", rc.From, rc.firstRounds[oldest].Number)}
	case rc.From > 0:
		return &format.CorruptionError{Path: rc.opts.Dir, Round: rc.From, Cause: ErrNoRounds}
	default:
		// No file begins with a round. This is a new journal, unless classifyTail finds proof of durable rounds.
		if len(rc.files) > 0 {
			rc.tail = chainTail{file: rc.files[0], off: FileHeaderLen}
			rc.chainFiles = append(rc.chainFiles, rc.files[0])
		}
		return nil
	}
	h := rc.firstRounds[start]
	rc.tail = chainTail{number: h.Number - 1, sum: h.Prev, file: start, off: FileHeaderLen}
	if h.Split && !mutant.Is("torn-run-resets-epoch") {
		// This round's writes to run files may be torn, and then no round is accepted that would set the tail's epoch.
		// A split round is never a START round, so its predecessor has the same epoch and nonce.
		rc.tail.epoch, rc.tail.nonce = h.Epoch, h.Nonce
	}
	rc.chainFiles = append(rc.chainFiles, start)
	rc.result.Oldest = max(h.Number, rc.From+1)
	return nil
}

// replayChain follows the chain and replays its rounds. endReason says why the bytes after the tail do not continue it.
// err is a failure that ends recovery, such as an I/O error, which is never taken for a torn tail.
func (rc *recoverer) replayChain() (endReason error, err error) {
	if rc.tail.file == nil {
		return nil, nil
	}
	reread := false
	for {
		t := &rc.tail
		v, err := rc.reader.readAt(t.file, t.off)
		if err != nil {
			return nil, err
		}
		if v.invalidReason == nil {
			v.invalidReason = t.checkNext(&v.RoundHeader)
		}
		if v.invalidReason == nil && v.Split && v.Number > rc.From {
			v.reassembled, v.invalidReason, err = rc.runReader.reassemble(&rc.j.roundPool, &v)
			if err != nil {
				return nil, err
			}
		}
		if v.invalidReason != nil && !reread {
			// A read can return stale or misdirected bytes. Drop the buffer and read again, so that one bad read cannot
			// discard rounds that this node has acknowledged as durable.
			reread = true
			rc.reader.dropWindow()
			continue
		}
		reread = false
		if v.invalidReason != nil {
			// The writer may have moved to another file here, leaving the rest of this one unused.
			next := rc.nextFile()
			if next == nil {
				return v.invalidReason, nil
			}
			t.file.lastRound = t.number
			t.file, t.off = next, FileHeaderLen
			rc.chainFiles = append(rc.chainFiles, next)
			continue
		}
		if err := rc.acceptRound(&v); err != nil {
			return nil, err
		}
	}
}

// checkNext returns nil if h continues the chain, and otherwise the reason why it does not.
func (t *chainTail) checkNext(h *RoundHeader) error {
	switch {
	case h.Number <= t.number:
		return fmt.Errorf("%w: found round %d, expected round %d", errStaleRound, h.Number, t.number+1)
	case h.Number != t.number+1:
		return fmt.Errorf("found round %d, expected round %d", h.Number, t.number+1)
	case mutant.Is("chain-ignored"):
		return nil
	case h.Prev != t.sum:
		return errors.New("the round does not carry the previous round's checksum")
	case t.epoch == 0:
		// This is the first round read. Its predecessor was trimmed or never existed, so there is no epoch to compare.
		return nil
	case h.Start && h.Epoch <= t.epoch, !h.Start && (h.Epoch != t.epoch || h.Nonce != t.nonce):
		// Only a START round may change the epoch and nonce, and it must raise the epoch.
		return errors.New("the round and its predecessor were written by different broker runs")
	}
	return nil
}

// nextFile returns the file whose first round continues the chain, or nil.
func (rc *recoverer) nextFile() *File {
	for _, f := range rc.files {
		if h, ok := rc.firstRounds[f]; ok && f != rc.tail.file && rc.tail.checkNext(&h) == nil {
			return f
		}
	}
	return nil
}

// acceptRound makes v the tail, and replays it unless the checkpoint covers it.
func (rc *recoverer) acceptRound(v *readResult) error {
	t := &rc.tail
	corrupt := func(cause error) error {
		return &format.CorruptionError{Path: t.file.path, Offset: t.off, Round: v.Number, Cause: cause}
	}
	// One start writes each round number once. If the mark has another checksum for it, this is not the round that was
	// flushed.
	if v.Number == rc.mark.Round && v.Epoch == rc.mark.Epoch && v.Nonce == rc.mark.Nonce && v.Sum != rc.mark.Sum {
		if v.reassembled != nil {
			v.reassembled.Release()
		}
		return corrupt(errMarkMismatch)
	}
	if v.Number > rc.From {
		r, err := rc.reader.load(&rc.j.roundPool, v)
		if err != nil {
			// The checksum matched, so the write was complete: malformed contents are not a torn tail.
			return corrupt(err)
		}
		err = rc.Round(r)
		bytes := r.Bytes()
		r.Release()
		if err != nil {
			return err
		}
		rc.result.Rounds++
		rc.result.Bytes += int64(bytes)
	}
	t.number, t.sum, t.nonce, t.epoch = v.Number, v.Sum, v.Nonce, v.Epoch
	t.off += int64(format.BlockAlign(v.Size))
	return nil
}

// classifyTail decides whether the chain ends in a torn tail or in corruption. The question is whether the round after
// the tail was ever durable. endReason, the reason why it is unreadable, cannot normally answer that, so each check
// below looks for independent proof; the numbers are those of the package comment. With proof, handleCorruption decides
// the result. Without it, the journal ends at the tail and the result is nil.
func (rc *recoverer) classifyTail(endReason error) error {
	t := &rc.tail
	if endReason == nil {
		endReason = fs.ErrNotExist
	}
	lost := func(known format.RoundNumber, source string) error {
		e := &format.CorruptionError{
			Path: rc.opts.Dir, Round: t.number + 1, Cause: &lostRoundsError{durableUpTo: known, evidence: source, readErr: endReason},
		}
		if t.file != nil {
			e.Path, e.Offset = t.file.path, t.off
		}
		return rc.handleCorruption(e)
	}
	// Proof 1: a checkpoint covers only durable rounds.
	if t.number < rc.From {
		return lost(rc.From, "the checkpoint table")
	}
	// Proof 2: run files are removed only after a checkpoint, so this holds even if the checkpoint table was lost.
	if len(rc.firstRounds) > 0 && t.number < rc.runReader.removedUpTo() {
		return lost(rc.runReader.removedUpTo(), "the record of removed run files")
	}
	// Proof 3: a crash can tear a run file's contents, but cannot remove or shorten the file.
	if errors.Is(endReason, errRunFileGone) && !mutant.Is("missing-run-file-cut") {
		return rc.handleCorruption(&format.CorruptionError{Path: t.file.path, Offset: t.off, Round: t.number + 1, Cause: endReason})
	}
	// Proof 4: the mark names only flushed rounds. A mark from an epoch before the tail's is obsolete: a later start
	// has already continued from an earlier round, and reuses the numbers.
	if rc.mark.Round > t.number && rc.mark.Epoch >= t.epoch {
		return lost(rc.mark.Round, "the mark file")
	}
	for _, f := range rc.files {
		off := int64(FileHeaderLen)
		if f == t.file {
			off = t.off
		} else if h, ok := rc.firstRounds[f]; ok && h.Number <= t.number {
			// Each use of a file begins at its first block. This file's last use began before the tail, so it holds
			// nothing newer.
			continue
		}
		// Proof 5: a later round records that the missing one had been flushed.
		proof, err := rc.findDurabilityProof(f, off)
		if err != nil {
			return err
		}
		if proof != nil {
			return lost(proof.Flushed, fmt.Sprintf("round %d in %s", proof.Number, f.path))
		}
	}
	// There is no proof, so whatever follows the tail is discarded.
	rc.result.Last, rc.result.Epoch = t.number, t.epoch
	rc.result.Created = t.number == 0
	// Bytes without a round marker, the end of the file and a stale round are what follows a clean end. Anything else
	// is reported as a torn write.
	if t.file != nil && !errors.Is(endReason, ErrRoundMarker) && !errors.Is(endReason, errRoundTruncated) && !errors.Is(endReason, errStaleRound) {
		rc.result.Torn = &format.CorruptionError{Path: t.file.path, Offset: t.off, Round: t.number + 1, Cause: endReason}
	}
	return nil
}

// findDurabilityProof searches f from off for an intact round that was sealed when the round after the tail was already
// durable. It returns nil if there is none. Rounds begin on block boundaries, so it skips damage block by block. A
// message cannot pose as such a round, because checksums depend on the file's secret key.
func (rc *recoverer) findDurabilityProof(f *File, off int64) (*RoundHeader, error) {
	t := &rc.tail
	for off+ring.BlockSize <= f.Size {
		v, err := rc.reader.readAt(f, off)
		if err != nil {
			return nil, err
		}
		if v.invalidReason != nil {
			off += ring.BlockSize
			continue
		}
		// Only the start that wrote the tail, or a later one, counts. Rounds of other starts were discarded by an
		// earlier recovery, and their numbers refer to a history that has been replaced.
		if v.Flushed > t.number && (v.Epoch > t.epoch || (v.Epoch == t.epoch && v.Nonce == t.nonce)) {
			return &v.RoundHeader, nil
		}
		off += int64(format.BlockAlign(v.Size))
	}
	return nil, nil
}

// handleCorruption is called when durable rounds are missing after the tail. It returns cause, unless the caller set
// Replay.Suspect. In that case it saves the intact later rounds and prepares to continue after the tail.
func (rc *recoverer) handleCorruption(cause error) error {
	if rc.Suspect == nil {
		return cause
	}
	// The caller must record the loss first. Once the START round overwrites the damage, the next recovery may find no
	// sign of it.
	if err := rc.Suspect(cause); err != nil {
		return err
	}
	if err := quarantineLaterRounds(rc); err != nil {
		return err
	}
	t := &rc.tail
	epoch, err := rc.newestEpoch()
	if err != nil {
		return err
	}
	// The new epoch must exceed that of every leftover round and of the mark. Otherwise a later recovery could take
	// them for part of the new chain, or for proof of another loss.
	t.epoch = max(t.epoch, epoch, rc.mark.Epoch)
	if t.number < rc.From {
		// Even checkpointed rounds are missing. Their contents are safe elsewhere, so continue after the checkpoint.
		// The gap breaks the chain, which therefore begins again in another file.
		for _, f := range rc.chainFiles {
			f.lastRound = rc.From
		}
		if len(rc.chainFiles) == len(rc.files) {
			if err := rc.makeFile(); err != nil {
				return err
			}
		}
		i := slices.IndexFunc(rc.files, func(f *File) bool { return !slices.Contains(rc.chainFiles, f) })
		t.number, t.sum, t.file, t.off = rc.From, 0, rc.files[i], FileHeaderLen
		rc.chainFiles = append(rc.chainFiles, t.file)
	}
	rc.result.Last, rc.result.Epoch, rc.result.Suspect = t.number, t.epoch, cause
	return nil
}

// newestEpoch returns the highest epoch of all rounds that can be read.
func (rc *recoverer) newestEpoch() (format.Epoch, error) {
	newest := format.Epoch(0)
	for _, f := range rc.files {
		for off := int64(FileHeaderLen); off+ring.BlockSize <= f.Size; {
			v, err := rc.reader.readAt(f, off)
			if err != nil {
				return 0, err
			}
			if v.invalidReason != nil {
				off += ring.BlockSize
				continue
			}
			newest = max(newest, v.Epoch)
			off += int64(format.BlockAlign(v.Size))
		}
	}
	return newest, nil
}

// OldestRound returns the first round from which the journal is complete, or 0 if it has no rounds.
func OldestRound(disk diskio.Waiter, opts JournalOptions) (oldest format.RoundNumber, err error) {
	opts, err = opts.withDefaults()
	if err != nil {
		return 0, err
	}
	rc := &recoverer{opts: opts, disk: disk, io: diskio.NewBlocking(disk), j: &Journal{opts: opts, mark: markWriter{fd: -1}}}
	rc.reader = &roundReader{io: rc.io, pool: opts.Pool, journalID: opts.ID}
	if err = rc.openFiles(); err == nil {
		err = rc.readFirstRounds()
	}
	rc.reader.dropWindow()
	rc.releaseOnFailure()
	for _, h := range rc.firstRounds {
		if oldest == 0 || h.Number < oldest {
			oldest = h.Number
		}
	}
	if oldest != 0 {
		oldest = max(oldest, rc.runReader.removedUpTo()+1)
	}
	return oldest, err
}
