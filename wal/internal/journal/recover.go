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

// Recovery tells what Recover found.
type Recovery struct {
	// Created tells that there was no journal, or one that no round was ever written to.
	Created bool
	// Oldest is the first round that was delivered or, where there was none above the durable point, the one that would
	// have been; Last is the newest round before the START round of this start, 0 in a new journal.
	Oldest, Last format.RoundNumber
	// Epoch is the epoch of the round Last.
	Epoch format.Epoch
	// Rounds and Bytes count what was delivered.
	Rounds int
	Bytes  int64
	// Torn is nil where the journal ended cleanly, otherwise what was found behind Last: an append that never became
	// durable.
	Torn error
	// Suspect is nil, or says what is missing at the journal's end although it was durable once.
	Suspect error
	// RunFiles tells that run files were found. They go with ReleaseRunFiles(Last).
	RunFiles bool
	// MarkLost tells that the mark file was missing or unreadable in both slots; it was written anew.
	MarkLost bool
}

// Replay says what Recover does with the rounds that it finds.
type Replay struct {
	// From is the newest round that is durable elsewhere with everything it says, as Trim was told: 0 where nothing was.
	From format.RoundNumber
	// Removed, if set, is told before any round that the run files of rounds up to this one may be gone. Such rounds
	// are delivered without those records.
	Removed func(format.RoundNumber) error
	// Round takes every round above from, borrowed.
	Round func(*Round) error
	// Committed, if set, returns the newest round taken that is committed; otherwise all are.
	Committed func() format.RoundNumber
	// Anew, if set, is called where there is no round at all, before anything is written: the journal begins behind the round
	// that it returns.
	Anew func() (format.RoundNumber, error)
	// Above, if set, returns the highest epoch known elsewhere, when all rounds were delivered: that of this start is higher.
	Above func() format.Epoch
	// Suspect, if set, lets the journal be opened although its end is missing: it is called with the reason before
	// anything is written, and its own error ends the recovery.
	Suspect func(error) error
	// Made says that there was a journal before: if it has no file, suspect is called as well.
	Made bool
}

var (
	ErrFileShort   = errors.New("the file is shorter than its header says")
	ErrNoRounds    = errors.New("no round can be read, though rounds were durable")
	errJournalGone = errors.New("the journal is missing: if it has its own device, check that the device is mounted")
	errRoundDiffer = errors.New("the round contradicts the mark file")
	errClosed      = errors.New("the journal is closed")
	// errRoundOld is no damage: a recycled file still holds what it was used for before.
	errRoundOld = errors.New("left over from the file's earlier use")
)

// lostError is the cause of a CorruptionError where rounds are missing that are known to have been durable.
type lostError struct {
	// known is the newest round known durable, and source what says so.
	known  format.RoundNumber
	source string
	// found is what is in the place of the first missing round.
	found error
}

func (e *lostError) Error() string {
	return fmt.Sprintf("rounds up to %d were durable according to %s, but this round is unreadable: %v", e.known, e.source, e.found)
}

func (e *lostError) Unwrap() error { return e.found }

// Recover opens the journal in opts.Dir, or makes it where there is none, and delivers each round above p.from, in
// order; whoever takes a round may Retain it, and an error of his ends the recovery. START rounds are delivered too.
//
// The journal must hold the round after p.from (or that must be the next one to be written); with from 0 it starts at the
// oldest round it has, which Recovery.Oldest names: where that isn't 1, the caller must have lost the point and
// judge by its own means whether what it has elsewhere reaches that far.
//
// The end of the journal is where the chain of rounds ends. It is a torn tail, and cut, unless the first round that is
// missing is known to have been durable: by from, by the mark file, or by a later round that is still there and was
// written after it was flushed. That is corruption, and the journal isn't opened unless p.suspect allows it. When
// Recover returns, all that it delivered is durable, and so is the START round of a new epoch behind it.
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
		rc.j.stampRoom = stampLen
	}
	rc.rd = &roundReader{io: rc.io, pool: opts.Pool, journal: opts.ID}
	rc.j.runs.opts, rc.j.runs.files.opts = &rc.j.opts, &rc.j.opts
	err = rc.recover()
	rc.rd.close()
	rc.runs.close()
	if err != nil {
		rc.abandon()
		return nil, nil, fmt.Errorf("recover journal %d: %w", opts.ID, err)
	}
	return rc.j, &rc.result, nil
}

// tail is the end of the chain so far: the last good round, and where the next one would be.
type tail struct {
	number format.RoundNumber
	sum    uint64
	nonce  uint64
	epoch  format.Epoch
	file   *File
	off    int64
}

// recoverer is one recovery.
type recoverer struct {
	opts JournalOptions
	disk diskio.Waiter
	io   *diskio.Blocking
	rd   *roundReader
	runs runReader
	Replay

	j      *Journal
	result Recovery
	// files are all files, by number; firsts has the first round of those that start with one.
	files  []*File
	firsts map[*File]RoundHeader
	// chain holds the files that the walk went through, in order.
	chain []*File
	mark  Mark
	tail  tail
}

func (rc *recoverer) recover() error {
	if err := rc.openFiles(); err != nil {
		return err
	}
	if err := rc.openMark(); err != nil {
		return err
	}
	if err := rc.readFirsts(); err != nil {
		return err
	}
	if err := rc.checkRemoved(); err != nil {
		return err
	}
	if err := rc.findStart(); err != nil {
		return err
	}
	rc.rd.ahead = readWindow
	bad, err := rc.walk()
	if err != nil {
		return err
	}
	if err := rc.judge(bad); err != nil {
		return err
	}
	if len(rc.files) == 0 && rc.Made && rc.Suspect != nil {
		rc.result.Suspect = &format.CorruptionError{Path: rc.opts.Dir, Cause: errJournalGone}
		if err := rc.Suspect(rc.result.Suspect); err != nil {
			return err
		}
	}
	if rc.tail.number == 0 && rc.Anew != nil {
		number, err := rc.Anew()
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

// openFiles makes the directory where it is missing, removes what an unfinished preparation left and opens all files.
func (rc *recoverer) openFiles() error {
	if err := diskio.MakeDir(rc.io, rc.opts.Dir); err != nil {
		return err
	}
	op, err := rc.io.Run(ring.Op{Kind: ring.ReadDir, Path: rc.opts.Dir})
	if err != nil {
		return err
	}
	rc.runs = runReader{opts: &rc.opts, io: rc.io, files: map[string]*RunFile{}}
	for _, name := range op.Names {
		rc.runs.note(name)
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
		rc.j.adopt(f)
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
		f, err = read() // as in walk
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

// readFirsts reads the first round of every file.
func (rc *recoverer) readFirsts() error {
	rc.firsts = make(map[*File]RoundHeader, len(rc.files))
	for _, f := range rc.files {
		v, err := rc.rd.sure(f, FileHeaderLen)
		if err != nil {
			return err
		}
		if v.bad == nil {
			rc.firsts[f] = v.RoundHeader
		}
	}
	return nil
}

// checkRemoved reports how far run files were removed. Without any round the record of that is void.
func (rc *recoverer) checkRemoved() error {
	if len(rc.firsts) == 0 || rc.runs.removed() == 0 || rc.Removed == nil {
		return nil
	}
	return rc.Removed(rc.runs.removed())
}

// findStart picks the file to start reading in: the one with the round after from. First rounds of files ascend with
// their chain, since whatever doesn't belong to it was wiped before that chain went on (see wipe).
func (rc *recoverer) findStart() error {
	var start, oldest *File
	for _, f := range rc.files {
		h, ok := rc.firsts[f]
		if !ok {
			continue
		}
		if oldest == nil || h.Number < rc.firsts[oldest].Number {
			oldest = f
		}
		if h.Number <= rc.From+1 && (start == nil || h.Number > rc.firsts[start].Number) {
			start = f
		}
	}
	switch {
	case start != nil:
	case oldest != nil && rc.From == 0:
		start = oldest
	case oldest != nil:
		return &format.CorruptionError{Path: oldest.path, Offset: FileHeaderLen, Round: rc.From + 1, Cause: fmt.Errorf(
			"rounds up to %d are in the segments, but the journal's oldest is %d", rc.From, rc.firsts[oldest].Number)}
	case rc.From > 0:
		return &format.CorruptionError{Path: rc.opts.Dir, Round: rc.From, Cause: ErrNoRounds}
	default:
		// No round anywhere: a new journal, unless judge finds a sign of one.
		if len(rc.files) > 0 {
			rc.tail = tail{file: rc.files[0], off: FileHeaderLen}
			rc.chain = append(rc.chain, rc.files[0])
		}
		return nil
	}
	h := rc.firsts[start]
	rc.tail = tail{number: h.Number - 1, sum: h.Prev, file: start, off: FileHeaderLen}
	if h.Split && !mutant.Is("torn-run-resets-epoch") {
		// Its runs may be torn, and then no round is accepted. It is no START round, so the one before has its epoch.
		rc.tail.epoch, rc.tail.nonce = h.Epoch, h.Nonce
	}
	rc.chain = append(rc.chain, start)
	rc.result.Oldest = max(h.Number, rc.From+1)
	return nil
}

// walk follows the chain and delivers its rounds. It returns why the chain ends.
func (rc *recoverer) walk() (bad error, err error) {
	if rc.tail.file == nil {
		return nil, nil
	}
	again := false
	for {
		t := &rc.tail
		v, err := rc.rd.at(t.file, t.off)
		if err != nil {
			return nil, err
		}
		if v.bad == nil {
			v.bad = t.follows(&v.RoundHeader)
		}
		if v.bad == nil && v.Split && v.Number > rc.From {
			if v.joined, v.bad, err = rc.runs.join(&rc.j.rounds, &v); err != nil {
				return nil, err
			}
		}
		if v.bad != nil && !again {
			// A disk may have given other bytes than those that are there. What this node has vouched for must not be cut off for that.
			again = true
			rc.rd.close()
			continue
		}
		again = false
		if v.bad != nil {
			next := rc.nextFile()
			if next == nil {
				return v.bad, nil
			}
			t.file.last = t.number
			t.file, t.off = next, FileHeaderLen
			rc.chain = append(rc.chain, next)
			continue
		}
		if err := rc.accept(&v); err != nil {
			return nil, err
		}
	}
}

// follows returns nil where h continues the chain.
func (t *tail) follows(h *RoundHeader) error {
	switch {
	case h.Number <= t.number:
		return fmt.Errorf("%w: found round %d, expected round %d", errRoundOld, h.Number, t.number+1)
	case h.Number != t.number+1:
		return fmt.Errorf("found round %d, expected round %d", h.Number, t.number+1)
	case mutant.Is("chain-ignored"):
		return nil
	case h.Prev != t.sum:
		return errors.New("the round does not carry the previous round's checksum")
	case t.epoch == 0:
		// The first round that is read; what it continues was trimmed or never was.
		return nil
	case h.Start && h.Epoch <= t.epoch, !h.Start && (h.Epoch != t.epoch || h.Nonce != t.nonce):
		return errors.New("the round and its predecessor were written by different broker runs")
	}
	return nil
}

// nextFile returns the file whose first round continues the chain.
func (rc *recoverer) nextFile() *File {
	for _, f := range rc.files {
		if h, ok := rc.firsts[f]; ok && f != rc.tail.file && rc.tail.follows(&h) == nil {
			return f
		}
	}
	return nil
}

// accept delivers the round and moves the tail behind it.
func (rc *recoverer) accept(v *found) error {
	t := &rc.tail
	corrupt := func(cause error) error {
		return &format.CorruptionError{Path: t.file.path, Offset: t.off, Round: v.Number, Cause: cause}
	}
	if v.Number == rc.mark.Round && v.Epoch == rc.mark.Epoch && v.Nonce == rc.mark.Nonce && v.Sum != rc.mark.Sum {
		if v.joined != nil {
			v.joined.Release()
		}
		return corrupt(errRoundDiffer)
	}
	if v.Number > rc.From {
		r, err := rc.rd.load(&rc.j.rounds, v)
		if err != nil {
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

// judge decides whether the chain's end is a torn tail (nil) or corruption.
func (rc *recoverer) judge(bad error) error {
	t := &rc.tail
	if bad == nil {
		bad = fs.ErrNotExist
	}
	lost := func(known format.RoundNumber, source string) error {
		e := &format.CorruptionError{
			Path: rc.opts.Dir, Round: t.number + 1, Cause: &lostError{known: known, source: source, found: bad},
		}
		if t.file != nil {
			e.Path, e.Offset = t.file.path, t.off
		}
		return rc.openSuspect(e)
	}
	if t.number < rc.From {
		return lost(rc.From, "the checkpoint table")
	}
	if len(rc.firsts) > 0 && t.number < rc.runs.removed() {
		return lost(rc.runs.removed(), "the record of removed run files")
	}
	if errors.Is(bad, errRunFileGone) && !mutant.Is("missing-run-file-cut") {
		return rc.openSuspect(&format.CorruptionError{Path: t.file.path, Offset: t.off, Round: t.number + 1, Cause: bad})
	}
	if rc.mark.Round > t.number && rc.mark.Epoch >= t.epoch {
		return lost(rc.mark.Round, "the mark file")
	}
	for _, f := range rc.files {
		off := int64(FileHeaderLen)
		if f == t.file {
			off = t.off
		} else if h, ok := rc.firsts[f]; ok && h.Number <= t.number {
			// Every use of a file starts at its first round: there is nothing newer behind an old one.
			continue
		}
		proof, err := rc.scan(f, off)
		if err != nil {
			return err
		}
		if proof != nil {
			return lost(proof.Flushed, fmt.Sprintf("round %d in %s", proof.Number, f.path))
		}
	}
	rc.result.Last, rc.result.Epoch = t.number, t.epoch
	rc.result.Created = t.number == 0
	if t.file != nil && !errors.Is(bad, ErrRoundMarker) && !errors.Is(bad, errRoundShort) && !errors.Is(bad, errRoundOld) {
		rc.result.Torn = &format.CorruptionError{Path: t.file.path, Offset: t.off, Round: t.number + 1, Cause: bad}
	}
	return nil
}

// scan looks for a round from off on that was written when the round after the tail was already durable. Rounds of
// earlier epochs prove nothing: they are what a start before this one has cut.
func (rc *recoverer) scan(f *File, off int64) (*RoundHeader, error) {
	t := &rc.tail
	for off+ring.BlockSize <= f.Size {
		v, err := rc.rd.at(f, off)
		if err != nil {
			return nil, err
		}
		if v.bad != nil {
			off += ring.BlockSize
			continue
		}
		if v.Flushed > t.number && (v.Epoch > t.epoch || v.Epoch == t.epoch && v.Nonce == t.nonce) {
			return &v.RoundHeader, nil
		}
		off += int64(format.BlockAlign(v.Size))
	}
	return nil, nil
}

// openSuspect lets the journal go on although rounds are missing at its end that were durable once, if the caller allows
// it. The epoch of this start must be above that of everything that is left: it would pass for what comes next otherwise.
// Where even rounds below the checkpoint are missing, the journal goes on behind the checkpoint, in a file of its own.
func (rc *recoverer) openSuspect(cause error) error {
	if rc.Suspect == nil {
		return cause
	}
	if err := rc.Suspect(cause); err != nil {
		return err
	}
	if err := keepLaterRounds(rc); err != nil {
		return err
	}
	t := &rc.tail
	epoch, err := rc.newestEpoch()
	if err != nil {
		return err
	}
	t.epoch = max(t.epoch, epoch, rc.mark.Epoch)
	if t.number < rc.From {
		for _, f := range rc.chain {
			f.last = rc.From
		}
		if len(rc.chain) == len(rc.files) {
			if err := rc.makeFile(); err != nil {
				return err
			}
		}
		i := slices.IndexFunc(rc.files, func(f *File) bool { return !slices.Contains(rc.chain, f) })
		t.number, t.sum, t.file, t.off = rc.From, 0, rc.files[i], FileHeaderLen
		rc.chain = append(rc.chain, t.file)
	}
	rc.result.Last, rc.result.Epoch, rc.result.Suspect = t.number, t.epoch, cause
	return nil
}

// newestEpoch returns the highest epoch of all rounds that can be read.
func (rc *recoverer) newestEpoch() (format.Epoch, error) {
	newest := format.Epoch(0)
	for _, f := range rc.files {
		for off := int64(FileHeaderLen); off+ring.BlockSize <= f.Size; {
			v, err := rc.rd.at(f, off)
			if err != nil {
				return 0, err
			}
			if v.bad != nil {
				off += ring.BlockSize
				continue
			}
			newest = max(newest, v.Epoch)
			off += int64(format.BlockAlign(v.Size))
		}
	}
	return newest, nil
}

// OldestRound returns the round from which on a journal is complete, 0 where it has none.
func OldestRound(disk diskio.Waiter, opts JournalOptions) (oldest format.RoundNumber, err error) {
	opts, err = opts.withDefaults()
	if err != nil {
		return 0, err
	}
	rc := &recoverer{opts: opts, disk: disk, io: diskio.NewBlocking(disk), j: &Journal{opts: opts, mark: markWriter{fd: -1}}}
	rc.rd = &roundReader{io: rc.io, pool: opts.Pool, journal: opts.ID}
	if err = rc.openFiles(); err == nil {
		err = rc.readFirsts()
	}
	rc.rd.close()
	rc.abandon()
	for _, h := range rc.firsts {
		if oldest == 0 || h.Number < oldest {
			oldest = h.Number
		}
	}
	if oldest != 0 {
		oldest = max(oldest, rc.runs.removed()+1)
	}
	return oldest, err
}
