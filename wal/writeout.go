package wal

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// writeback copies committed records from their rounds to the streams' files, in passes that are paced so as not to
// delay commits. The methods that create and roll files are in files.go.
type writeback struct {
	s *Store
	// pendingBytes counts the bytes that await writeback, the oldest since pendingSince. A pass begins when it reaches
	// passThresholdBytes. totalAddedBytes counts all bytes ever added.
	pendingBytes, totalAddedBytes, passThresholdBytes int64
	pendingSince                                      time.Duration
	// dirtyStreams lists the streams with records for the next pass, streamsWrittenSinceSweep those written since the
	// last sweep, and waitingStreams those that wait for a write buffer or for the pacer.
	dirtyStreams, streamsWrittenSinceSweep, waitingStreams []*stream

	pass                  writebackPass
	bytesCopiedThisStep   int  // bytes copied to write buffers since the last Step began
	publishersAwaitMemory bool // publishers wait for the next pass's end
	journalFull           bool // the journal is full: publishers wait for the next sweep's end

	// allBuffers lists the write buffers, freeBuffers the unused ones, and buffer is being filled. spareWrites is a
	// free list.
	allBuffers, freeBuffers []*writeBuffer
	buffer                  *writeBuffer
	spareWrites             []*fileWrite
}

// writeBuffer holds the data of several writes, possibly of different streams. It is free when the last has completed.
type writeBuffer struct {
	slab      *ring.Slab
	usedBytes int
	refs      int
}

// fileWrite is one write of a part of a writeBuffer.
type fileWrite struct {
	op  ring.Op
	s   *Store
	seg *segment
	buf *writeBuffer
}

// writebackPass is one writeback pass over the streams that had something to write when it began.
type writebackPass struct {
	active bool
	// padsFiles is set for a sweep's pass, which pads every file written since the last sweep to a block boundary.
	padsFiles bool
	// upTo is the last round that was complete when the pass began.
	upTo           format.JournalPoint
	queue          []*stream
	nextStream     int
	activeStreams  int
	writesInFlight int
	pumping        bool
	// pace spreads the writes over time.
	pace writebackPacer
}

// writebackPacer spreads a pass's writes over the bytes published meanwhile. A commit's flush may take as long as
// everything written since the last one, so writeback at full speed would delay commits.
//
// Time sets the pace only when little is published. Pacing by time alone would oscillate: a pass that delays commits
// leaves little for the next one, so publishing and writeback would take turns.
type writebackPacer struct {
	startedAt         time.Duration
	addedBytesAtStart int64 // writeback.totalAddedBytes when the pass began
	// totalBytes are to be written by the time targetAddedBytes more bytes are published, or within maxDuration.
	totalBytes, targetAddedBytes int64
	maxDuration                  time.Duration
	pieceBytes                   int   // how many bytes are written at once
	writtenBytes                 int64 // bytes of all pieces so far
	bytesCopiedInPiece           int   // bytes of the current piece
	completePieces               int
	// writtenFraction is the share of totalBytes in complete pieces. The next piece waits until the same share of
	// targetAddedBytes has been published, or of maxDuration has passed.
	writtenFraction float64
}

// pieceSizeFor returns the piece size if the given bytes were published in the time gathered. It is the power of two
// that holds what is published in publishTimePerPiece, limited to between minWritePieceBytes and writeBufferBytes.
func pieceSizeFor(bytes int64, gathered time.Duration) int {
	bytesPerPieceTime := float64(bytes) * float64(publishTimePerPiece) / float64(max(gathered, publishTimePerPiece))
	piece := minWritePieceBytes
	for piece < writeBufferBytes && float64(piece) < bytesPerPieceTime {
		piece *= 2
	}
	return piece
}

// countCopied counts n copied bytes, and updates writtenFraction after each complete piece.
func (p *writebackPacer) countCopied(n int) {
	p.writtenBytes += int64(n)
	p.bytesCopiedInPiece += n
	if p.bytesCopiedInPiece >= p.pieceBytes {
		p.bytesCopiedInPiece, p.writtenFraction = 0, float64(p.writtenBytes)/float64(max(p.totalBytes, 1))
		p.completePieces++
	}
}

// mayWrite reports whether the next piece may be written.
func (p *writebackPacer) mayWrite(now time.Duration, taken int64) bool {
	return float64(taken-p.addedBytesAtStart) >= p.writtenFraction*float64(p.targetAddedBytes) || float64(now-p.startedAt) >= p.writtenFraction*float64(p.maxDuration)
}

// nextWriteAt estimates when mayWrite becomes true.
func (p *writebackPacer) nextWriteAt(now time.Duration, taken int64) time.Duration {
	at := p.startedAt + time.Duration(p.writtenFraction*float64(p.maxDuration)) + 1
	if taken -= p.addedBytesAtStart; taken > 0 {
		left := p.writtenFraction*float64(p.targetAddedBytes) - float64(taken)
		at = min(at, now+max(time.Duration(left*float64(now-p.startedAt)/float64(taken)), minWaitBetweenPieces))
	}
	return at
}

// step begins a pass if one is due, and advances the current one.
func (wb *writeback) step() {
	if !wb.pass.active && wb.passDue() {
		wb.beginPass(wb.s.sweep.due())
	}
	wb.pumpPass()
}

func (wb *writeback) passDue() bool {
	s := wb.s
	switch {
	case s.sweep.due():
		return true
	case s.links.waitsForWindow():
		return s.lastWritten.Round < s.links.lastPointBeforeWindow.Round && s.files.dirtyBytes < s.sweep.maxDirtyBytes()
	case wb.pendingBytes == 0:
		return s.lastWritten.Round < s.lastAdded.Round
	case s.files.dirtyBytes >= s.sweep.maxDirtyBytes() && !s.recovering:
		return false // wait for a sweep to flush the dirty bytes
	}
	switch {
	case s.pausesDisabled, wb.publishersAwaitMemory, wb.pendingBytes >= wb.passThresholdBytes:
		return true
	case s.deferral.isActive():
		return s.deferral.isPassDue()
	}
	return s.now-wb.pendingSince >= s.o.WriteOutEvery
}

// nextPassCheckAt returns when time alone may make a pass due for the pending records.
func (wb *writeback) nextPassCheckAt() time.Duration {
	s := wb.s
	if s.deferral.isActive() {
		return s.now + s.o.WriteOutEvery // the deferral ends if commits stop
	}
	return wb.pendingSince + s.o.WriteOutEvery
}

func (wb *writeback) beginPass(seal bool) {
	s := wb.s
	p := &wb.pass
	upTo := s.lastAdded
	if s.links.waitsForWindow() {
		upTo = s.links.lastPointBeforeWindow
	}
	p.active, p.padsFiles, p.upTo = true, seal, upTo
	p.pace = writebackPacer{
		startedAt: s.now, addedBytesAtStart: wb.totalAddedBytes,
		targetAddedBytes: int64(float64(wb.pendingBytes) * passCatchUpFraction), maxDuration: time.Duration(float64(s.o.WriteOutEvery) * passCatchUpFraction),
		pieceBytes: pieceSizeFor(wb.totalAddedBytes-p.pace.addedBytesAtStart, s.now-p.pace.startedAt), // since the pass before began
	}
	p.queue, p.nextStream = append(p.queue[:0], wb.dirtyStreams...), 0
	for _, st := range wb.dirtyStreams {
		end := len(st.runs)
		for end > st.firstUnwrittenRun && st.runs[end-1].round.Number > upTo.Round && upTo != s.lastAdded {
			end--
		}
		st.inDirtyList, st.inPass, st.runsLeftInPass = end < len(st.runs), true, end-st.firstUnwrittenRun
		s.links.markLinkable(st)
	}
	wb.dirtyStreams = slices.DeleteFunc(wb.dirtyStreams, func(st *stream) bool { return !st.inDirtyList })
	wb.passThresholdBytes = max(s.o.WriteOutBytes, min(int64(len(p.queue))*targetPassBytesPerStream, s.o.WriteOutMost))
	if seal {
		wb.beginSweepPass()
	}
	s.deferral.beginPass(p)
	// A header or a pad for each stream may be more than the records.
	p.pace.totalBytes = wb.pendingBytes + int64(len(p.queue))*ring.BlockSize
}

// beginSweepPass starts a sweep, and adds the streams written since the last one to the pass so that they are padded.
func (wb *writeback) beginSweepPass() {
	p := &wb.pass
	for i, st := range wb.streamsWrittenSinceSweep {
		st.writtenSinceSweep = false
		if !st.inPass {
			st.inPass = true
			p.queue = append(p.queue, st)
		}
		wb.streamsWrittenSinceSweep[i] = nil
	}
	wb.streamsWrittenSinceSweep = wb.streamsWrittenSinceSweep[:0]
	wb.s.sweep.begin(p.upTo)
}

// pumpPass starts the pass's streams up to the limits, and ends the pass after its last write. A reentrant call returns
// at once and leaves the work to the outermost one.
func (wb *writeback) pumpPass() {
	s := wb.s
	p := &wb.pass
	if !p.active || p.pumping || s.err != nil {
		return
	}
	p.pumping = true
	for wb.tryStartStream() {
		st := p.queue[p.nextStream]
		p.queue[p.nextStream] = nil
		p.nextStream++
		s.filesSincePause++
		p.activeStreams++
		wb.advance(st)
	}
	p.pumping = false
	if p.nextStream == len(p.queue) && p.activeStreams == 0 && p.writesInFlight == 0 && !s.deferral.awaitsFlushes() && s.err == nil {
		wb.endPass()
	}
}

// tryStartStream reports whether the pass has another stream, and its limits and its pace let that start now.
func (wb *writeback) tryStartStream() bool {
	s, p := wb.s, &wb.pass
	if p.nextStream == len(p.queue) || p.activeStreams >= maxWritebackStreams || len(wb.waitingStreams) > 0 {
		return false
	}
	return s.err == nil && !s.pauseIfDue() && s.deferral.tryStartStream()
}

func (wb *writeback) endPass() {
	s := wb.s
	p := &wb.pass
	p.active, wb.publishersAwaitMemory = false, false
	s.deferral.endPass()
	if wb.pendingBytes > 0 {
		wb.pendingSince = s.now
	}
	moved := p.upTo.Round > s.lastWritten.Round
	s.lastWritten = p.upTo
	if p.pace.writtenBytes > 0 {
		s.work.count(stat.WorkWriteback)
	}
	if moved && s.onWritten != nil {
		s.onWritten(s.lastWritten.Round)
	}
	if p.padsFiles {
		s.sweep.beginFlush()
	}
	wb.step()
}

// advance writes a stream's pending records as far as it can, opening and rolling files as needed. A reentrant call
// returns at once and leaves the work to the outermost one.
//
// pumpPass runs only afterwards: it may end the pass and begin the next one with the same stream, which must not be
// advancing then.
func (wb *writeback) advance(st *stream) {
	if st.advancing {
		return
	}
	st.advancing = true
	for wb.s.err == nil && !st.busy && wb.advanceOnce(st) {
	}
	st.advancing = false
	wb.pumpPass()
}

// advanceOnce performs one step of a stream's writeback. It returns false if the stream must wait or has left the pass.
func (wb *writeback) advanceOnce(st *stream) bool {
	switch {
	case st.dropped:
		wb.discardPendingRuns(st)
		wb.leavePass(st)
		return false
	case st.linkedRunsLeft > 0:
		if !wb.s.links.indexLinkedRun(st) {
			wb.waitingStreams = append(wb.waitingStreams, st)
			return false
		}
		return true
	case st.runsLeftInPass == 0 && !(wb.pass.padsFiles && st.active != nil && format.PadLen(st.writeOffset) > 0):
		wb.leavePass(st)
		return false
	case st.active != nil && (st.pinnedSegment == nil || st.needsTruncate):
		wb.openActive(st)
		return true
	case st.active == nil, wb.rollDue(st) && format.PadLen(st.writeOffset) == 0:
		wb.rollToNewFile(st, st.runs[st.firstUnwrittenRun].first)
		return true
	}
	if wb.wantsDirectIO(st) && st.active.directFD < 0 && !st.active.directUnsupported {
		wb.openDirect(st)
		return true
	}
	if !wb.copyAndSubmit(st) {
		wb.waitingStreams = append(wb.waitingStreams, st)
		return false
	}
	return true
}

// rollDue reports whether the next run begins a new file.
func (wb *writeback) rollDue(st *stream) bool {
	if st.firstUnwrittenRun == len(st.runs) || st.runs[st.firstUnwrittenRun].writtenBytes > 0 || st.writeOffset <= format.SegmentHeaderLen {
		return false
	}
	r := &st.runs[st.firstUnwrittenRun]
	limit := wb.s.o.SegmentMaxBytes
	if st.id.Kind != Messages {
		limit = format.MaxSegmentBytes
		if wb.s.snaps.coversLogFile(st.id.Kind, st.active.base) {
			limit = wb.s.o.LogRollBytes
		}
	}
	return r.startsNewFile || r.runsInLinkableFile > 0 || st.writeOffset+int64(len(r.data)) > limit
}

// leavePass ends a stream's part in the pass; its writes may still be under way. Only advanceOnce calls it.
func (wb *writeback) leavePass(st *stream) {
	st.inPass = false
	wb.unpinActive(st)
	wb.pass.activeStreams--
	if wb.pass.padsFiles && !st.dropped && st.active != nil && st.nextSequenceToWrite > 1 {
		st.sealedCheckpoint = format.Checkpoint{Next: st.nextSequenceToWrite, Base: st.active.base, Offset: uint32(st.writeOffset), LastMs: st.lastTimestampMs}
	}
	wb.advanceReadable(st)
}

// advanceReadable makes the written records readable once the stream has left the pass and its writes have completed.
func (wb *writeback) advanceReadable(st *stream) {
	if st.writesInFlight > 0 || st.inPass {
		return
	}
	if st.active != nil {
		st.readableNext, st.readableOff, st.readableSeg = st.nextSequenceToWrite, st.writeOffset, st.active
	}
	wb.s.deferral.onStreamWritten(st)
}

// copyAndSubmit copies a stream's pending records into the write buffer and submits them. It returns false if no buffer
// is free, or if the pacer or the limit for one Step forbids more.
func (wb *writeback) copyAndSubmit(st *stream) bool {
	if !wb.tryCopy() {
		return false
	}
	w := wb.takeBuffer()
	if w == nil {
		return false
	}
	off := st.writeOffset
	direct := wb.wantsDirectIO(st) && st.active.directFD >= 0
	if direct {
		// Direct I/O needs the buffer to be aligned like the file offset.
		w.usedBytes = min(w.usedBytes+int((off-int64(w.usedBytes))&(ring.BlockSize-1)), writeBufferBytes)
	}
	room := wb.nextWriteSpace(st, w.slab.Bytes()[w.usedBytes:], direct)
	n := wb.fillWriteSpace(st, room, direct)
	if n == 0 {
		// The rest of the buffer is too small.
		wb.buffer = nil
		if w.refs == 0 {
			w.usedBytes = 0
			wb.freeBuffers = append(wb.freeBuffers, w)
		}
		return true
	}
	w.usedBytes += n
	wb.bytesCopiedThisStep += n
	wb.pass.pace.countCopied(n)
	wb.submitPieces(st, w, off, room[:n:n], direct)
	if w.usedBytes == writeBufferBytes {
		wb.buffer = nil
	}
	return true
}

// nextWriteSpace returns the part of rest that the stream's next write may use, or nil if it needs another buffer.
//
// Direct writes of a stream with at least a piece pending end at multiples of the piece size in the file. No block
// between two of them then goes through the page cache, and they do not straddle the device's allocation units; see
// docs/internals/performance-decisions.md.
func (wb *writeback) nextWriteSpace(st *stream, rest []byte, direct bool) []byte {
	piece := wb.pass.pace.pieceBytes
	if wb.isUrgent() {
		piece = writeBufferBytes
	}
	if !direct || st.pendingBytes < int64(piece) || wb.padDue(st, direct) { // padding is never split
		return rest[:min(len(rest), piece)]
	}
	if n := piece - int(st.writeOffset%int64(piece)); n <= len(rest) {
		return rest[:n]
	}
	return nil
}

// isUrgent reports whether writeback ignores its pace: either it is lagging, or publishers may be waiting for it, so
// that no publishes would set the pace.
func (wb *writeback) isUrgent() bool {
	return wb.s.pausesDisabled || wb.journalFull || wb.publishersAwaitMemory || len(wb.s.resets.list) > 0 || wb.pendingBytes >= 3*wb.passThresholdBytes/2
}

// tryCopy reports whether more may be copied to write buffers at this moment.
func (wb *writeback) tryCopy() bool {
	switch {
	case wb.bytesCopiedThisStep >= maxCopyBytesPerStep:
		return false
	case wb.s.deferral.spreadsPass:
		return wb.s.deferral.tryStartPiece()
	}
	return wb.pass.pace.mayWrite(wb.s.now, wb.totalAddedBytes) || wb.isUrgent()
}

// fillWriteSpace copies header, records and pad into room, as much as fits, and moves the stream's end.
func (wb *writeback) fillWriteSpace(st *stream, room []byte, direct bool) int {
	n := 0
	if st.writeOffset == 0 {
		if len(room) < format.SegmentHeaderLen {
			return 0
		}
		st.active.createdMs = max(wb.s.o.Wall(), st.lastTimestampMs) // in case the clock was set back
		format.PutSegmentHeader(room, &format.SegmentHeader{
			Stream: st.id, Journal: wb.s.o.Journal, Base: st.active.base, CreatedMs: st.active.createdMs,
		})
		n = format.SegmentHeaderLen
		st.writeOffset = format.SegmentHeaderLen
		st.index.Write(room[:n])
	}
	for st.runsLeftInPass > 0 && n < len(room) && !wb.rollDue(st) {
		n += wb.fillRun(st, room[n:])
	}
	if pad := format.PadLen(st.writeOffset); pad > 0 && pad <= len(room)-n && wb.padDue(st, direct) {
		clear(room[n : n+pad])
		st.index.Write(room[n : n+pad])
		n += pad
		st.writeOffset += int64(pad)
	}
	return n
}

// padDue reports whether the stream's file must now be padded to a block boundary.
func (wb *writeback) padDue(st *stream, direct bool) bool {
	if st.runsLeftInPass == 0 {
		return wb.pass.padsFiles || direct
	}
	return wb.rollDue(st)
}

// fillRun copies the next run, or a part of it.
func (wb *writeback) fillRun(st *stream, room []byte) int {
	r := &st.runs[st.firstUnwrittenRun]
	n := min(len(room), len(r.data)-r.writtenBytes)
	part := r.data[r.writtenBytes:][:n]
	if st.id.Kind == Messages {
		if r.writtenBytes == 0 {
			wb.beginRun(st, r)
		}
		st.index.Write(part) // it prefetches, so the copy reads from the CPU's cache
	}
	copy(room, part)
	wb.consumeRun(st, r, n)
	return n
}

// beginRun indexes the records of a partition's next run, which will be written at the stream's end.
func (wb *writeback) beginRun(st *stream, r *recordRun) {
	lastMs, dueMs, needsFiltering := st.index.MarkRun(r.data, st.writeOffset)
	st.lastTimestampMs, st.active.latestDueMs = max(st.lastTimestampMs, lastMs), max(st.active.latestDueMs, dueMs)
	st.active.fingerprintRun(r.data, st.writeOffset)
	if !needsFiltering { // file ranges are sent without filtering
		written := recordSpan{st.writeOffset, st.writeOffset + int64(len(r.data)), r.first, r.last + 1}
		st.active.writingSpan.extend(st.active, written)
	}
	wb.bytesCopiedThisStep += wb.s.sideFiles.keys.indexWrittenRun(st, r)
	if st.ages.firstWrittenSinceOpen == 0 {
		st.ages.firstWrittenSinceOpen = r.first
	}
}

// consumeRun moves the stream's end past n more bytes of its next run.
func (wb *writeback) consumeRun(st *stream, r *recordRun, n int) {
	st.writeOffset += int64(n)
	wb.pendingBytes -= int64(n)
	st.pendingBytes -= int64(n)
	r.writtenBytes += n
	if r.writtenBytes == len(r.data) {
		st.nextSequenceToWrite = r.last + 1
		r.round.Release()
		*r = recordRun{}
		st.firstUnwrittenRun++
		st.runsLeftInPass--
		if st.firstUnwrittenRun == len(st.runs) && cap(st.runs) > 256 { // free the memory of a burst
			st.runs, st.firstUnwrittenRun = nil, 0
		}
	}
}

// hasBuffer reports whether a write buffer has free space.
func (wb *writeback) hasBuffer() bool { return wb.buffer != nil || len(wb.freeBuffers) > 0 }

// takeBuffer returns a write buffer with free space, or nil.
func (wb *writeback) takeBuffer() *writeBuffer {
	if wb.buffer == nil {
		if len(wb.freeBuffers) == 0 {
			return nil
		}
		wb.buffer = wb.freeBuffers[len(wb.freeBuffers)-1]
		wb.freeBuffers = wb.freeBuffers[:len(wb.freeBuffers)-1]
	}
	return wb.buffer
}

// wantsDirectIO reports whether a partition has enough pending for direct writes.
func (wb *writeback) wantsDirectIO(st *stream) bool {
	return wb.s.o.DirectBytes >= 0 && st.pendingBytes >= wb.s.o.DirectBytes && st.id.Kind == Messages
}

// submitPieces writes buf at off. If direct is set and the whole blocks amount to at least half of DirectBytes, those
// use direct I/O. The rest goes through the page cache. A block is never written both ways.
func (wb *writeback) submitPieces(st *stream, w *writeBuffer, off int64, buf []byte, direct bool) {
	seg := st.active
	head := int(-off & (ring.BlockSize - 1))
	body := (len(buf) - head) &^ (ring.BlockSize - 1)
	if !direct || int64(body) < wb.s.o.DirectBytes/2 {
		wb.submitPiece(st, w, seg.fd, off, buf)
		return
	}
	if head > 0 {
		wb.submitPiece(st, w, seg.fd, off, buf[:head])
	}
	wb.submitPiece(st, w, seg.directFD, off+int64(head), buf[head:head+body])
	if head+body < len(buf) {
		wb.submitPiece(st, w, seg.fd, off+int64(head+body), buf[head+body:])
	}
}

func (wb *writeback) submitPiece(st *stream, w *writeBuffer, fd int, off int64, buf []byte) {
	s := wb.s
	var p *fileWrite
	if n := len(wb.spareWrites); n > 0 {
		p = wb.spareWrites[n-1]
		wb.spareWrites = wb.spareWrites[:n-1]
	} else {
		p = &fileWrite{s: s}
		p.op.Done = p.done
	}
	seg := st.active
	s.files.addUser(seg)
	s.files.markDirty(seg, len(buf))
	s.freeSpace.spend(len(buf))
	wb.markUnsealed(st)
	w.refs++
	seg.pendingWrites++
	st.writesInFlight++
	wb.pass.writesInFlight++
	s.opsInFlight++
	s.work.begin(stat.WorkWriteback)
	p.seg, p.buf = seg, w
	p.op.Kind, p.op.FD, p.op.Off, p.op.Buf = ring.Write, fd, off, buf
	p.op.Buffered = fd == seg.fd
	seg.inPageCache = seg.inPageCache || p.op.Buffered
	s.disk.Submit(&p.op)
}

// markUnsealed notes that the pass changes a stream's file, so that the next sweep seals it.
func (wb *writeback) markUnsealed(st *stream) {
	if !st.writtenSinceSweep && !wb.pass.padsFiles {
		st.writtenSinceSweep = true
		wb.streamsWrittenSinceSweep = append(wb.streamsWrittenSinceSweep, st)
	}
}

// done handles a completed write. One that failed for lack of space is retried with the same buffer.
func (p *fileWrite) done(op *ring.Op) {
	s, seg, w := p.s, p.seg, p.buf
	s.opsInFlight--
	s.work.end(stat.WorkWriteback)
	switch full := NoSpace(op.Err); {
	case op.Err == nil, full && seg.st.dropped:
	case full && s.err == nil:
		s.waitForSpace("write segment", op.Err, func() {
			s.opsInFlight++
			s.work.begin(stat.WorkWriteback)
			s.disk.Submit(&p.op)
		})
		seg.st.resumeIndexLoads(seg)
		return
	default:
		s.fail("write segment", seg.st.path(seg), op.Err)
	}
	p.seg, p.buf, p.op.Buf = nil, nil, nil
	s.writer.spareWrites = append(s.writer.spareWrites, p)
	s.writer.pass.writesInFlight--
	w.refs--
	if w.refs == 0 {
		w.usedBytes = 0
		if w != s.writer.buffer {
			s.writer.freeBuffers = append(s.writer.freeBuffers, w)
		}
	}
	st := seg.st
	st.writesInFlight--
	seg.pendingWrites--
	s.files.release(seg)
	s.writer.advanceReadable(st)
	if seg.pendingWrites == 0 && s.err == nil {
		seg.partialIndex = nil
		st.resumeIndexLoads(seg)
	}
	s.writer.resumeWaiting()
	s.writer.pumpPass()
}

// resumeWaiting advances the streams that wait for a write buffer or for the pacer.
func (wb *writeback) resumeWaiting() {
	for len(wb.waitingStreams) > 0 && wb.tryCopy() && wb.hasBuffer() && wb.s.err == nil {
		st := wb.waitingStreams[0]
		copy(wb.waitingStreams, wb.waitingStreams[1:])
		wb.waitingStreams = wb.waitingStreams[:len(wb.waitingStreams)-1]
		wb.advance(st)
	}
}

// dequeueDroppedStreams removes the streams of deleted topics from the queues for a pass, a write buffer or a side
// file. On a full disk they could wait there forever, although deleting them is what frees space.
func (wb *writeback) dequeueDroppedStreams() {
	dropped := func(st *stream) bool { return st.dropped }
	wb.dirtyStreams = slices.DeleteFunc(wb.dirtyStreams, dropped)
	wb.streamsWrittenSinceSweep = slices.DeleteFunc(wb.streamsWrittenSinceSweep, dropped)
	p := &wb.pass
	p.queue = p.queue[:p.nextStream+len(slices.DeleteFunc(p.queue[p.nextStream:], func(st *stream) bool {
		if st.dropped {
			wb.discardPendingRuns(st)
			st.inPass = false
		}
		return st.dropped
	}))]
	for {
		i := slices.IndexFunc(wb.waitingStreams, dropped)
		if i < 0 {
			break
		}
		st := wb.waitingStreams[i]
		wb.waitingStreams = slices.Delete(wb.waitingStreams, i, i+1)
		wb.advance(st)
	}
	wb.s.atomicWrites.cancel(func(pub *atomicWrite) bool { return pub.st != nil && pub.st.dropped })
	wb.pumpPass()
}

// discardPendingRuns drops a stream's records that await writeback, and releases their rounds.
func (wb *writeback) discardPendingRuns(st *stream) {
	for i := st.firstUnwrittenRun; i < len(st.runs); i++ {
		r := &st.runs[i]
		wb.pendingBytes -= int64(len(r.data) - r.writtenBytes)
		r.round.Release()
		*r = recordRun{}
	}
	st.runs, st.firstUnwrittenRun, st.runsLeftInPass, st.pendingBytes = st.runs[:0], 0, 0, 0
	st.linkedRunsLeft, st.linkedFile = 0, nil
}
