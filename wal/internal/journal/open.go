package journal

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// openMark reads the newest valid slot of the mark file, or creates the file if it is missing.
func (rc *recoverer) openMark() error {
	m := &rc.j.mark
	m.op.Done = rc.j.onMarkWritten
	m.slab = rc.opts.Pool.Get(MarkSlots * MarkSlotLen)
	if m.slab == nil {
		return format.ErrNoMemory
	}
	b := m.slab.Bytes()[:MarkSlots*MarkSlotLen]
	op, err := rc.io.Run(ring.Op{Kind: ring.Open, Path: m.path, Flags: ring.Direct})
	if diskio.NotExist(err) {
		rc.result.MarkLost = true
		return rc.createMarkFile(b)
	}
	if err != nil {
		return err
	}
	m.fd = op.FD
	var previous []byte
	for range 3 { // until two reads agree, as in roundReader.readUntilTwoAgree
		if op, err = rc.io.Run(ring.Op{Kind: ring.Read, FD: m.fd, Buf: b}); err != nil {
			return err
		}
		if previous != nil && bytes.Equal(previous, b[:op.N]) {
			break
		}
		previous = append(previous[:0], b[:op.N]...)
	}
	readable := false
	for slot := range op.N / MarkSlotLen {
		v, ok, err := DecodeMark(m.path, b[slot*MarkSlotLen:][:MarkSlotLen], rc.opts.ID)
		if err != nil {
			return err
		}
		if ok && v.Generation >= rc.mark.Generation {
			rc.mark = v
		}
		// A slot of zeros has never been written, which is not damage.
		readable = readable || ok || format.AllZero(b[slot*MarkSlotLen:][:MarkSlotLen])
	}
	rc.result.MarkLost = !readable
	m.written = rc.mark
	return nil
}

// createMarkFile creates an empty mark file. It is written and flushed under a temporary name, and then renamed.
func (rc *recoverer) createMarkFile(b []byte) error {
	m := &rc.j.mark
	tmp := m.path + format.TmpSuffix
	op, err := rc.io.Run(ring.Op{Kind: ring.Open, Path: tmp, Flags: ring.Create | ring.Direct | ring.InPlace})
	if err != nil {
		return err
	}
	m.fd = op.FD
	clear(b)
	for _, op := range []ring.Op{
		{Kind: ring.Write, FD: m.fd, Buf: b},
		{Kind: ring.Sync, FD: m.fd},
		{Kind: ring.Rename, Path: tmp, Path2: m.path},
		{Kind: ring.SyncDir, Path: rc.opts.Dir},
	} {
		if _, err := rc.io.Run(op); err != nil {
			return err
		}
	}
	return nil
}

// openEpoch prepares the journal for appends after the tail. It makes the replayed rounds durable, erases discarded
// ones, and writes the START round of the new epoch.
func (rc *recoverer) openEpoch() error {
	if err := rc.flushRecovered(); err != nil {
		return err
	}
	if err := rc.eraseDiscardedRounds(); err != nil {
		return err
	}
	for len(rc.files) < rc.opts.MinFiles {
		err := rc.makeFile()
		if len(rc.files) > 0 && diskio.NoSpace(err) {
			// The journal adds files later, when there is space.
			rc.opts.Logger.Warn("disk full; starting with fewer journal files", logevent.JournalGrowFailed.Attr(), "files", len(rc.files), "err", err)
			break
		}
		if err != nil {
			return err
		}
	}
	j, t := rc.j, &rc.tail
	if t.file == nil {
		t.file, t.off = rc.files[0], FileHeaderLen
		rc.chainFiles = append(rc.chainFiles, t.file)
	}
	if t.off == t.file.Size && len(rc.chainFiles) == len(rc.files) {
		// The START round needs one block and every file is full. Exceeding MaxFiles is better than failing to start.
		if err := rc.makeFile(); err != nil {
			return err
		}
	}
	j.fullFiles = slices.Clone(rc.chainFiles[:len(rc.chainFiles)-1])
	j.currentFile, j.writeOffset = t.file, t.off
	for _, f := range rc.files {
		if !slices.Contains(rc.chainFiles, f) {
			j.freeFiles = append(j.freeFiles, f)
			j.freeBytes += f.usableBytes()
		}
	}
	// Reuse empty files first, then the oldest. The remaining rounds then always form one chain, which a recovery
	// without the checkpoint table needs.
	slices.SortStableFunc(j.freeFiles, func(a, b *File) int { return cmp.Compare(rc.firstRounds[a].Number, rc.firstRounds[b].Number) })
	j.epoch, j.nonce = t.epoch+1, rc.opts.Random()
	j.nextRound, j.lastRoundChecksum = t.number+1, t.sum
	first := j.nextRound
	if t.off > FileHeaderLen {
		first = rc.firstRounds[t.file].Number
	}
	j.currentFile.firstRound.Store(uint64(first))
	j.flushedRound, j.committedRound, j.trimmedUpTo = t.number, t.number, rc.From
	if rc.Committed != nil {
		j.committedRound = min(rc.Committed(), t.number)
	}
	rc.result.RunFiles = len(rc.runReader.files) > 0
	rc.runReader.handOverRunFiles(&j.splitter.files, t.number)
	return rc.writeStartRound()
}

// flushRecovered flushes the files that were read and their directory. A killed process leaves its last writes in a
// cache, so recovery may have read a round, or a file name, that is not durable yet. Flushing the START round is not
// enough: on some devices that covers only its own write.
func (rc *recoverer) flushRecovered() error {
	keep := 1
	if len(rc.firstRounds) == 0 || rc.tail.number < rc.runReader.removedUpTo() {
		keep = 0 // the removal record covers round numbers that are about to be reused
	}
	if err := rc.runReader.deleteRemovalRecords(keep); err != nil {
		return err
	}
	if err := rc.runReader.flush(); err != nil {
		return err
	}
	if _, err := rc.io.Run(ring.Op{Kind: ring.SyncDir, Path: rc.opts.Dir}); err != nil {
		return &format.FailedError{Op: "flush directory", Path: rc.opts.Dir, Err: err}
	}
	for _, f := range rc.chainFiles {
		if _, err := rc.io.Run(ring.Op{Kind: ring.Sync, FD: f.fd}); err != nil {
			return &format.FailedError{Op: "flush", Path: f.path, Err: err}
		}
	}
	return nil
}

// eraseDiscardedRounds zeroes the first block of each file's first round if that round is newer than the tail. Such a
// round follows a torn or corrupt one and is not part of the chain, but a later findReplayStart could choose it.
func (rc *recoverer) eraseDiscardedRounds() error {
	var slab *ring.Slab
	for _, f := range rc.files {
		if h, ok := rc.firstRounds[f]; !ok || h.Number <= rc.tail.number {
			continue
		}
		if slab == nil {
			if slab = rc.opts.Pool.Get(ring.BlockSize); slab == nil {
				return format.ErrNoMemory
			}
			defer slab.Release()
			clear(slab.Bytes()[:ring.BlockSize])
		}
		op := ring.Op{Kind: ring.WriteSync, FD: f.fd, Off: FileHeaderLen, Buf: slab.Bytes()[:ring.BlockSize]}
		if _, err := rc.io.Run(op); err != nil {
			return &format.FailedError{Op: "erase a discarded round in", Path: f.path, Err: err}
		}
		delete(rc.firstRounds, f)
	}
	return nil
}

// makeFile creates one more journal file and waits until it is ready.
func (rc *recoverer) makeFile() error {
	m := newFileMaker(&rc.opts, rc.j.lastFileNumber+1, rc.opts.FileBytes)
	if m == nil {
		return format.ErrNoMemory
	}
	for !m.finished() {
		m.step(rc.disk)
		if err := rc.io.WaitFor(func() bool { return !m.opInFlight }); err != nil {
			return err
		}
	}
	if m.err != nil {
		return fmt.Errorf("create journal file %s: %w", m.file.path, m.err)
	}
	rc.files = append(rc.files, m.file)
	rc.j.registerFile(m.file)
	return nil
}

// writeStartRound writes the START round and waits until it is durable.
func (rc *recoverer) writeStartRound() error {
	j := rc.j
	r := j.newRound(RoundHeaderLen)
	if r == nil {
		return format.ErrNoMemory
	}
	j.sealAndQueue(r, true)
	if err := rc.io.WaitFor(func() bool { return j.unflushed.Len() == 0 }); err != nil {
		return err
	}
	return j.err
}

// releaseOnFailure closes the files and frees the memory of a recovery that will not return a journal.
func (rc *recoverer) releaseOnFailure() {
	j := rc.j
	for _, f := range rc.files {
		_, _ = rc.io.Run(ring.Op{Kind: ring.Close, FD: f.fd})
	}
	if j.mark.fd >= 0 {
		_, _ = rc.io.Run(ring.Op{Kind: ring.Close, FD: j.mark.fd})
	}
	j.releaseMemory()
}

// Close writes the mark and closes the journal's files, waiting on w, which must be the journal's disk. An unsealed
// round is dropped, so the caller seals what it wants to keep. Retained rounds stay valid.
func (j *Journal) Close(w diskio.Waiter) error {
	io := diskio.NewBlocking(w)
	if err := io.WaitFor(j.Idle); err != nil {
		return err
	}
	if j.err == nil && j.flushedRound != j.mark.written.Round {
		j.writeMark()
		if err := io.WaitFor(j.Idle); err != nil {
			return err
		}
	}
	if m := j.grower.maker; m != nil {
		m.abandon()
		for !m.finished() {
			m.step(w)
			if err := io.WaitFor(j.Idle); err != nil {
				return err
			}
		}
		if m.nextStep == stepFileReady {
			j.freeFiles = append(j.freeFiles, m.file)
		}
		j.grower.maker = nil
	}
	j.splitter.endWindowAndUnwatch(j.nextRound - 1)
	err := cmp.Or(j.err, j.splitter.files.close(w))
	for _, f := range append(append(j.fullFiles, j.currentFile), j.freeFiles...) {
		if _, cerr := io.Run(ring.Op{Kind: ring.Close, FD: f.fd}); err == nil {
			err = cerr
		}
	}
	if _, cerr := io.Run(ring.Op{Kind: ring.Close, FD: j.mark.fd}); err == nil {
		err = cerr
	}
	j.releaseMemory()
	if j.err == nil {
		j.err = &format.FailedError{Op: "use", Path: j.opts.Dir, Err: errClosed}
	}
	return err
}

func (j *Journal) releaseMemory() {
	if j.gatheringRound != nil {
		j.gatheringRound.Release()
		j.gatheringRound = nil
	}
	j.dropArena()
	j.splitter.placer.reset()
	if j.mark.slab != nil {
		j.mark.slab.Release()
		j.mark.slab = nil
	}
}
