package journal

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// arenaBytes is the size of an arena, a slab that consecutive rounds share.
	arenaBytes = 2 << 20
	// minArenaFreeBytes is how much an arena must have left for another round to start in it. A round that outgrows the
	// rest moves to the next arena, so this only trades copying against unused memory.
	minArenaFreeBytes = 64 << 10
)

// Append encodes a record of stream s into the gathering round. Key and value are copied. Consecutive sequences of one
// stream share an entry; the caller assigns the sequences.
//
// On an error nothing was appended. The errors are ErrRoundFull (seal the round, then append again), ErrJournalFull,
// ErrNoMemory, ErrRecordTooLarge and the sticky *FailedError. Append panics for a record that recovery would reject:
// one without a sequence, with unknown flags, or for a stream that does not exist or that only Stamp may write.
func (j *Journal) Append(s format.StreamID, rec *format.Record) error {
	return j.appendEncodedBy(format.PutRecord, s, rec)
}

// AppendVerified is Append for a record that is being published. If it is a batch, the caller must have verified the
// batch's checksum, because the record's checksum is derived from it. Otherwise the journal may store a record that
// followers and recovery reject as corrupt.
func (j *Journal) AppendVerified(s format.StreamID, rec *format.Record) error {
	if rec.Flags&format.FlagBatch == 0 {
		return j.Append(s, rec)
	}
	return j.appendEncodedBy(format.PutVerifiedBatch, s, rec)
}

func (j *Journal) appendEncodedBy(put recordEncoder, s format.StreamID, rec *format.Record) error {
	if j.err != nil {
		return j.err
	}
	if err := checkRecord(s, rec); err != nil {
		return err
	}
	size := format.RecordSize(len(rec.Key), len(rec.Value)) + j.positionReserveBytes
	if j.gatheringRound == nil || !j.gatheringRound.extendsLastEntry(s, rec.Sequence) {
		size += entryHeaderLen
	}
	if err := j.ensureSpace(s.Kind, size); err != nil {
		return err
	}
	j.encode(put, s, rec)
	return nil
}

// encode adds a record to the gathering round, which has space for it.
func (j *Journal) encode(put recordEncoder, s format.StreamID, rec *format.Record) {
	r := j.gatheringRound
	if len(r.placed) > 0 {
		j.splitter.placer.ensureSpace(j.opts.Pool, r, s, format.RecordSize(len(rec.Key), len(rec.Value)))
	}
	r.appendEncodedBy(put, s, rec)
	j.hashLastEntryIfBusy(r)
}

// hashLastEntryIfBusy hashes the records just added to r, if they are likely to go to a run file; see runSums.
func (j *Journal) hashLastEntryIfBusy(r *Round) {
	last := len(r.Entries) - 1
	if e := &r.Entries[last]; j.splitter.isBusy(e.Stream) {
		nextSpace, _ := r.spaceFor(e.Stream, 0)
		r.runSums.extend(last, r.Data(e), nextSpace)
	}
}

// checkRecord refuses a record that is too large, and panics for one that recovery would refuse.
func checkRecord(s format.StreamID, rec *format.Record) error {
	if len(rec.Key) > format.MaxKeyLen || len(rec.Value) > format.ValueLimit(rec.Flags) {
		return ErrRecordTooLarge
	}
	if rec.Sequence == 0 || rec.Flags&^format.KnownFlags != 0 || rec.ReplFlags > format.MaxReplFlags || !validStream(s) || s.Kind == format.Replica ||
		(rec.Flags&format.FlagBatch != 0 && (s.Kind != format.Messages || !format.ValidBatch(len(rec.Key), rec.Value))) ||
		(rec.IsGap() && (s.Kind != format.Messages || !format.ValidGap(rec.Flags, len(rec.Key), rec.Value))) {
		panic(fmt.Sprintf("wal: append to %v of a record that can't be read back: sequence %d, flags %#x, replication flags %d",
			s, rec.Sequence, rec.Flags, rec.ReplFlags))
	}
	return nil
}

// ensureSpace makes sure that there is a gathering round and that it can grow by size bytes.
func (j *Journal) ensureSpace(kind format.StreamKind, size int) error {
	r := j.gatheringRound
	if r == nil {
		return j.beginGathering(kind, RoundHeaderLen+size)
	}
	if size += r.encodedBytes; r.hasPosition || size > j.opts.MaxRoundBytes {
		return format.ErrRoundFull
	}
	if err := j.admitRound(kind, size); err != nil {
		return err
	}
	if size > len(r.buf) && !j.moveToNewArena() {
		return format.ErrRoundFull
	}
	return nil
}

// beginGathering opens a round with space for size bytes, which includes its future log position. A round that fits no
// file is refused until a larger file exists; see refusedRoundNeedsFile.
func (j *Journal) beginGathering(kind format.StreamKind, size int) error {
	if size > maxRoundLen {
		return ErrRecordTooLarge
	}
	if err := j.admitRound(kind, size); err != nil {
		return err
	}
	j.gatheringRound = j.newRound(size)
	if j.gatheringRound == nil {
		return format.ErrNoMemory
	}
	j.beginPlacing(j.gatheringRound)
	return nil
}

// beginPlacing lets an empty round place the records of the partitions that have run files.
func (j *Journal) beginPlacing(r *Round) {
	if r.slab == j.arena { // a larger round keeps all of its own slab, so placing would double it
		j.splitter.placer.beginRound(j.opts.Pool, r)
	}
}

// admitRound returns ErrJournalFull, and records the refused size, if a round of size bytes does not fit. Messages must
// leave a reserve for ledger and metadata records. Those must leave a smaller one, so that the node can start and be
// elected on a full disk.
func (j *Journal) admitRound(kind format.StreamKind, size int) error {
	padded := int64(format.BlockAlign(size))
	reserve := max(ring.BlockSize, j.capacityBytes/startReserveDivisor)
	switch kind {
	case format.Messages:
		reserve = j.capacityBytes / ledgerReserveDivisor
	case format.Replica:
		reserve = 0
	case format.Ledger, format.Metadata:
	}
	if j.freeBytesAfter(padded, j.freeFiles, j.freeBytes) < reserve {
		j.largestRefusedRoundBytes = max(j.largestRefusedRoundBytes, padded)
		return format.ErrJournalFull
	}
	return nil
}

// freeBytesAfter returns the space that would be left after writing a round of padded bytes. It counts the current file
// and the files in free, whose usable size is freeBytes. It returns -1 if the round fits none of them.
func (j *Journal) freeBytesAfter(padded int64, free []*File, freeBytes int64) int64 {
	if here := j.currentFile.Size - j.writeOffset; padded <= here {
		return freeBytes + here - padded
	}
	if firstFileThatFits(free, padded) < 0 {
		return -1
	}
	return freeBytes - padded
}

// refusedRoundNeedsFile reports whether a refused round would not fit even if everything were trimmed. If it would fit,
// the refusal is forgotten.
func (j *Journal) refusedRoundNeedsFile() bool {
	if j.largestRefusedRoundBytes == 0 {
		return false
	}
	reusable, reusableBytes := slices.Clone(j.freeFiles), j.freeBytes
	for _, f := range j.fullFiles {
		if !j.grower.pastUncommitted || f.lastRound <= j.committedRound {
			reusable = append(reusable, f)
			reusableBytes += f.usableBytes()
		}
	}
	if j.freeBytesAfter(j.largestRefusedRoundBytes, reusable, reusableBytes) >= j.capacityBytes/ledgerReserveDivisor {
		j.largestRefusedRoundBytes, j.grower.pastUncommitted = 0, false
	}
	return j.largestRefusedRoundBytes > 0
}

// firstFileThatFits returns the index of the first file that can hold a round of padded bytes, or -1. Files differ in
// size if the configuration has changed, or if one was created for an oversized round.
func firstFileThatFits(files []*File, padded int64) int {
	return slices.IndexFunc(files, func(f *File) bool { return padded <= f.usableBytes() })
}

// newRound opens a round with memory for at least size bytes. It returns nil if the pool has none.
func (j *Journal) newRound(size int) *Round {
	need := format.BlockAlign(size)
	if need > j.opts.MaxRoundBytes {
		slab := j.opts.Pool.Get(need)
		if slab == nil {
			return nil
		}
		return j.openRound(slab, slab.Bytes()[:need])
	}
	if j.arenaBytesLeft() < max(need, minArenaFreeBytes, j.lastRoundBytes) && !j.newArena() && j.arenaBytesLeft() < need {
		return nil
	}
	j.arena.Retain()
	return j.openRound(j.arena, j.arenaBuffer())
}

// openRound returns an empty round whose buffer is buf, a part of slab. It takes over the caller's reference to slab.
func (j *Journal) openRound(slab *ring.Slab, buf []byte) *Round {
	r := j.roundPool.get()
	r.slab, r.buf, r.journal = slab, buf, j
	r.beginEncoding()
	return r
}

func (j *Journal) arenaBytesLeft() int {
	if j.arena == nil {
		return 0
	}
	return len(j.arena.Bytes()) - j.arenaOff
}

// arenaBuffer returns the memory that a round may take from the arena.
func (j *Journal) arenaBuffer() []byte {
	b := j.arena.Bytes()[j.arenaOff:]
	if len(b) > j.opts.MaxRoundBytes {
		b = b[:j.opts.MaxRoundBytes:j.opts.MaxRoundBytes]
	}
	return b
}

// newArena replaces the arena, or returns false if the pool has no memory. Rounds in the old arena keep it alive.
func (j *Journal) newArena() bool {
	slab := j.opts.Pool.Get(max(arenaBytes, j.opts.MaxRoundBytes))
	if slab == nil {
		return false
	}
	j.dropArena()
	j.arena = slab
	return true
}

func (j *Journal) dropArena() {
	if j.arena != nil {
		j.arena.Release()
	}
	j.arena, j.arenaOff = nil, 0
}

// moveToNewArena copies the gathering round to a new arena, where it can grow to the maximum size. It returns false if
// the pool has no memory. This happens at most once per arena.
func (j *Journal) moveToNewArena() bool {
	if !j.newArena() {
		return false
	}
	r := j.gatheringRound
	j.arena.Retain()
	buf := j.arenaBuffer()
	copy(buf, r.buf[:r.bufferedBytes()])
	r.slab.Release()
	r.slab, r.buf = j.arena, buf
	return true
}

// Seal closes the gathering round, submits its write and returns its number, or 0 if CanSeal is false. The OnFlushed
// callback gets the result. With the option Stamped, Seal panics if the round has no log position.
func (j *Journal) Seal() format.RoundNumber {
	if !j.CanSeal() {
		return 0
	}
	r := j.gatheringRound
	if j.opts.Stamped && !r.hasPosition {
		panic("wal: a round of a replicated log is sealed without its position")
	}
	j.gatheringRound = nil
	j.sealAndQueue(r, false)
	return r.Number
}

// sealAndQueue seals r and queues its write, in the next file if it does not fit the current one. admitRound has made
// sure that there is such a file.
func (j *Journal) sealAndQueue(r *Round, start bool) {
	j.splitter.splitIfWorthwhile(r, j.nextRound)
	j.splitter.placer.endRound(r)
	stored := r.buf[:format.BlockAlign(r.encodedBytes)]
	if r.isSplit() {
		stored = r.split.stub[:cap(r.split.stub)]
		r.runWritesUnsubmitted = true
		if !j.DeviceFull() && (j.unsubmittedRounds == 0 || j.holdingWrites) {
			j.submitRunFileWrites(r) // the device works while the checksums are computed
		}
	}
	padded := int64(len(stored))
	if padded > j.currentFile.Size-j.writeOffset || (j.currentFile.retireRequested.Load() && j.canRotateFile(padded)) {
		j.rotateFile(padded)
	}
	j.assertWritable(padded)
	// Flushed lets a later recovery prove that the rounds up to it were durable; see findDurabilityProof.
	r.seal(RoundSeal{
		Journal: j.opts.ID, Number: j.nextRound, Epoch: j.epoch, Start: start, Nonce: j.nonce, Prev: j.lastRoundChecksum,
		Flushed: j.flushedRound, Committed: j.committedRound, Key: j.currentFile.Key,
	})
	if r.slab == j.arena {
		j.arenaOff += format.BlockAlign(r.bufferedBytes())
		j.lastRoundBytes = r.paddedBytes
	}
	j.nextRound++
	j.lastRoundChecksum = r.sum

	r.file = j.currentFile
	r.op.Kind, r.op.FD, r.op.Off, r.op.Buf = ring.WriteSync, j.currentFile.fd, j.writeOffset, stored
	j.writeOffset += padded
	j.queueWrite(r)
	j.submitIfDeviceFree()
}

// canRotateFile reports whether a round of padded bytes can begin another file without using the reserve.
func (j *Journal) canRotateFile(padded int64) bool {
	return firstFileThatFits(j.freeFiles, padded) >= 0 && j.freeBytes-padded >= j.capacityBytes/ledgerReserveDivisor
}

// rotateFile switches to the first free file that can hold padded bytes.
func (j *Journal) rotateFile(padded int64) {
	i := firstFileThatFits(j.freeFiles, padded)
	j.assertReusable(j.freeFiles[i])
	j.currentFile.lastRound = j.nextRound - 1
	j.fullFiles = append(j.fullFiles, j.currentFile)
	j.currentFile.firstRound.Store(0)
	j.currentFile = j.freeFiles[i]
	j.currentFile.firstRound.Store(uint64(j.nextRound))
	j.currentFile.retireRequested.Store(false)
	j.freeFiles = append(j.freeFiles[:i], j.freeFiles[i+1:]...)
	j.freeBytes -= j.currentFile.usableBytes()
	j.writeOffset = FileHeaderLen
}

// onWriteDone is the completion callback of a round's writes. Writes complete in any order, but a round is reported
// only after all earlier ones: recovery cannot reach a round that follows a gap in the chain.
func (r *Round) onWriteDone(op *ring.Op) {
	j := r.journal
	if r.isSplit() {
		if op.Err != nil && op != &r.op {
			j.fail("write a run file in", j.opts.Dir, op.Err)
		}
		if !r.split.completeWrite(op) {
			return
		}
		r.op.Err = r.split.err
	}
	if mutant.Is("failed-flush-ignored") {
		r.op.Err = nil
	}
	for i := range j.submittedRounds() {
		if o := *j.unflushed.At(i); o == r || o.firstRoundOfWrite == r {
			o.writeDone, o.op.Err, o.firstRoundOfWrite = true, r.op.Err, nil
		}
	}
	if r.op.Err != nil {
		j.fail("write round to", r.file.path, r.op.Err)
	}
	for j.unflushed.Len() > 0 && (*j.unflushed.Front()).writeDone {
		first := j.unflushed.Take()
		j.unflushedBytes -= first.paddedBytes
		j.oldestWrite.Set(j.WritingSince())
		j.reportFlushed(first)
	}
	j.submitIfDeviceFree()
}

// reportFlushed passes a round whose write has finished to the OnFlushed callback, along with the journal's reference.
func (j *Journal) reportFlushed(r *Round) {
	if r.op.Err != nil {
		j.roundFailed = true
	}
	var err error
	if j.roundFailed {
		err = j.err
	} else {
		j.assertDurable(r)
		j.flushedRound = r.Number
		j.mark.flushedRoundChecksum = r.sum
		j.recycleTrimmedFiles()
	}
	if j.onFlushed == nil {
		r.Release()
		return
	}
	j.onFlushed(r, err)
}

// Trim frees the files whose newest round is at most upTo. The file with the newest durable round is always kept,
// because recovery needs it to find the tail, the epoch and the next round number.
//
// Call it only when the contents of all rounds up to upTo are durable elsewhere, and the checkpoint table durably
// records upTo, its epoch and the commit position. Recovery starts from that checkpoint and does not need earlier
// rounds.
func (j *Journal) Trim(upTo format.RoundNumber) {
	j.trimmedUpTo = max(j.trimmedUpTo, min(upTo, j.flushedRound))
	j.recycleTrimmedFiles()
}

// recycleTrimmedFiles moves trimmed files to the free list. A file must also be followed by a durable round in a later
// file. If the later rounds were only in flight, a power cut could lose them after the newest durable round had been
// overwritten.
func (j *Journal) recycleTrimmedFiles() {
	for len(j.fullFiles) > 0 && j.fullFiles[0].lastRound <= j.trimmedUpTo && (j.fullFiles[0].lastRound < j.flushedRound || mutant.Is("newest-file-recycled")) {
		f := j.fullFiles[0]
		j.fullFiles = append(j.fullFiles[:0], j.fullFiles[1:]...)
		j.freeFiles = append(j.freeFiles, f)
		j.freeBytes += f.usableBytes()
		j.opts.Logger.Debug("journal file recycled", logevent.JournalRecycled.Attr())
	}
}
