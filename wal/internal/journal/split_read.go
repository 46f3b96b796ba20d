package journal

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// errRunFileGone is never the result of a torn write, because a run file is durable before a round refers to it.
var errRunFileGone = errors.New("the run file is missing or too short")

// runReader reassembles split rounds during recovery.
type runReader struct {
	opts *JournalOptions
	io   *diskio.Blocking
	// files holds the run files in the journal's directory, by name. Those that have been read are open.
	files map[string]*RunFile
	// removalRecordRounds are the rounds in the names of removal records. There is more than one only after a power
	// cut.
	removalRecordRounds []format.RoundNumber
}

// noteDirEntry records a name from the journal's directory if it is a run file or a removal record.
func (rr *runReader) noteDirEntry(name string) {
	if upTo, ok := ParseRemovedName(name); ok {
		rr.removalRecordRounds = append(rr.removalRecordRounds, upTo)
		slices.Sort(rr.removalRecordRounds)
	}
	if number, ok := ParseRunFileName(name); ok {
		rr.files[name] = &RunFile{Path: filepath.Join(rr.opts.Dir, name), number: number, fd: -1}
	}
}

// removedUpTo returns the round up to which run files may be gone, or 0.
func (rr *runReader) removedUpTo() format.RoundNumber {
	if len(rr.removalRecordRounds) == 0 {
		return 0
	}
	return rr.removalRecordRounds[len(rr.removalRecordRounds)-1]
}

// reassemble builds the whole round from a verified stub and its run files, and returns it with one reference. It
// leaves out runs whose files may have been removed. invalid says why the round is unreadable, which may be a torn
// write. err ends recovery: the disk or the pool failed, or the contents are malformed despite valid checksums.
func (rr *runReader) reassemble(rounds *roundPool, v *readResult) (r *Round, invalid, err error) {
	stub, h := v.buf[:v.Size], v.RoundHeader
	runs, err := runsOf(stub)
	if err != nil {
		return nil, nil, &format.CorruptionError{Path: rr.opts.Dir, Round: h.Number, Cause: err}
	}
	// The run files of this round may be gone, but a checkpoint has made their records durable in the segments.
	if h.Number <= rr.removedUpTo() {
		runs = nil
	}
	for i := range runs {
		h.Size += int(runs[i].Len) - runLocationLen
	}
	slab := rr.opts.Pool.Get(format.BlockAlign(h.Size))
	if slab == nil {
		return nil, nil, format.ErrNoMemory
	}
	r = rounds.get()
	r.slab, r.buf = slab, slab.Bytes()[:format.BlockAlign(h.Size)]
	h.Size, h.Split = RoundHeaderLen, false
	_ = walkStub(stub, func(encoded []byte, run *Run) { // runsOf has checked it
		switch {
		case run == nil:
			h.Size += copy(r.buf[h.Size:], encoded)
		case runs == nil:
			h.Entries--
		default:
			putEntry(r.buf[h.Size:], &run.Entry)
			h.Size += entryHeaderLen + int(run.Len)
		}
	})
	for len(runs) > 0 && invalid == nil && err == nil {
		name := runs[0].File
		elsewhere := func(run Run) bool { return run.File != name }
		invalid, err = rr.read(r.buf, slices.DeleteFunc(slices.Clone(runs), elsewhere))
		runs = slices.DeleteFunc(runs, func(run Run) bool { return !elsewhere(run) })
	}
	if invalid == nil && err == nil {
		if err = r.load(&h); err == nil {
			return r, nil, nil
		}
		err = &format.CorruptionError{Path: rr.opts.Dir, Round: h.Number, Cause: err}
	}
	r.Release()
	return nil, invalid, err
}

// read verifies the runs, which lie back to back in one file, and copies them into round.
func (rr *runReader) read(round []byte, runs []Run) (invalid, err error) {
	f := rr.files[runs[0].File]
	if f == nil {
		return fmt.Errorf("%w: %s does not exist", errRunFileGone, filepath.Join(rr.opts.Dir, runs[0].File)), nil
	}
	if f.fd < 0 {
		op, err := rr.io.Run(ring.Op{Kind: ring.Open, Path: f.Path, Flags: ring.Direct})
		if err != nil {
			return nil, err
		}
		f.fd = op.FD
	}
	from, length := runs[0].Offset&^(ring.BlockSize-1), int(runs[0].Offset%ring.BlockSize)
	for i := range runs {
		if runs[i].Offset != from+int64(length) {
			return nil, &format.CorruptionError{Path: f.Path, Offset: runs[i].Offset, Cause: errRoundEntries}
		}
		length += int(runs[i].Len)
	}
	slab := rr.opts.Pool.Get(format.BlockAlign(length))
	if slab == nil {
		return nil, format.ErrNoMemory
	}
	defer slab.Release()
	op, err := rr.io.Run(ring.Op{Kind: ring.Read, FD: f.fd, Off: from, Buf: slab.Bytes()[:format.BlockAlign(length)]})
	if err != nil {
		return nil, err
	}
	if op.N < length {
		return fmt.Errorf("%w: %s needs at least %d bytes", errRunFileGone, f.Path, from+int64(length)), nil
	}
	for _, run := range runs {
		b := op.Buf[run.Offset-from:][:run.Len]
		if invalid := run.Verify(b); invalid != nil && !mutant.Is("run-checksum-ignored") {
			return invalid, nil
		}
		copy(round[run.Off:], b)
	}
	return nil, nil
}

func (rr *runReader) sortedFiles() []*RunFile {
	var files []*RunFile
	for _, name := range slices.Sorted(maps.Keys(rr.files)) {
		files = append(files, rr.files[name])
	}
	return files
}

// deleteRemovalRecords deletes the oldest removal records until at most keep are left. The caller flushes the
// directory.
func (rr *runReader) deleteRemovalRecords(keep int) error {
	for ; len(rr.removalRecordRounds) > keep; rr.removalRecordRounds = rr.removalRecordRounds[1:] {
		path := filepath.Join(rr.opts.Dir, removalRecordName(rr.removalRecordRounds[0]))
		if _, err := rr.io.Run(ring.Op{Kind: ring.Remove, Path: path}); err != nil {
			return err
		}
	}
	return nil
}

// flush flushes the files that were read, because a killed process may have left its last writes in a cache.
func (rr *runReader) flush() error {
	for _, f := range rr.sortedFiles() {
		if f.fd < 0 || mutant.Is("run-file-not-settled") {
			continue
		}
		if _, err := rr.io.Run(ring.Op{Kind: ring.Sync, FD: f.fd}); err != nil {
			return &format.FailedError{Op: "flush", Path: f.Path, Err: err}
		}
	}
	return nil
}

// handOverRunFiles passes the run files that were found to rf, as one window that ends with the round last.
func (rr *runReader) handOverRunFiles(rf *runFiles, last format.RoundNumber) {
	rf.removedUpTo = rr.removedUpTo()
	if len(rr.files) == 0 {
		return
	}
	w := &Window{files: rr.sortedFiles()}
	w.lastRound.Store(uint64(last))
	rf.endedWindows = append(rf.endedWindows, w)
	for _, f := range w.files {
		rf.lastFileNumber = max(rf.lastFileNumber, f.number)
	}
}

func (rr *runReader) close() {
	for _, f := range rr.sortedFiles() {
		if f.fd >= 0 {
			_, _ = rr.io.Run(ring.Op{Kind: ring.Close, FD: f.fd}) // it was only read
			f.fd = -1
		}
	}
}
