package wal

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// writeback moves committed records from their rounds to the log files, in passes that are paced against the commits. files.go has the
// part that creates and rolls the files.
type writeback struct {
	s *Store
	// pending counts the bytes that wait, since oldest; taken those that were ever added. At threshold pending bytes a pass begins.
	pending, taken, threshold int64
	oldest                    time.Duration
	// dirtyStreams have records for the next pass; unsealed were written since the last sweep; waiting wait for a buffer.
	dirtyStreams, unsealed, waiting []*stream

	pass         pass
	copied       int  // bytes copied to write buffers since the last Step began
	memoryWanted bool // publishers wait for the next write-out's end
	hurry        bool // the journal is full: publishers wait for the next sweep's end

	// all are the write buffers; buffers of them are free, buffer is being filled. pieces are unused.
	all, buffers []*writeBuffer
	buffer       *writeBuffer
	pieces       []*piece
}

// writeBuffer gathers the pieces of several streams. It is free again when the last of their writes has ended.
type writeBuffer struct {
	slab *ring.Slab
	used int
	refs int
}

// piece is one write to a file.
type piece struct {
	op  ring.Op
	s   *Store
	seg *segment
	buf *writeBuffer
}

// pass is one write-out over the streams that had something to write when it began.
type pass struct {
	active bool
	// seal ends every file that was written since the last sweep on a block boundary.
	seal bool
	// upTo is the last round that was complete when the pass began.
	upTo    format.JournalPoint
	queue   []*stream
	at      int
	running int
	writes  int
	pumping bool
	// pace spreads the writes over time.
	pace pace
}

// pace spreads what a pass writes over what is published meanwhile: a device may take as long for a commit's flush as for all that
// was written since the last one, so that a write-out as fast as it goes would hold up the commits. Bytes set the pace, and time only
// where few are published. With time alone a pass that holds up the commits leaves little to be written by the next one, and goes on
// as fast; publishing and writing would take turns.
type pace struct {
	began time.Duration
	taken int64 // writeback.taken then
	// all is what is to be written, while span more bytes are published, but within lasts.
	all, span int64
	lasts     time.Duration
	piece     int   // how many bytes are written at once
	wrote     int64 // bytes, with all pieces
	copied    int   // of them since the last piece was complete
	// due is the part of all that was written when the last piece was complete: as much of span or lasts has to go by until the next one.
	due float64
}

// pieceFor returns the size of the pieces for bytes that have gathered in so much time: the power of two that takes what came in pieceTime.
func pieceFor(bytes int64, gathered time.Duration) int {
	came := float64(bytes) * float64(pieceTime) / float64(max(gathered, pieceTime))
	piece := minPiece
	for piece < writeBufferBytes && float64(piece) < came {
		piece *= 2
	}
	return piece
}

// copies counts n bytes, and has what follows wait behind each piece.
func (p *pace) copies(n int) {
	p.wrote += int64(n)
	if p.copied += n; p.copied >= p.piece {
		p.copied, p.due = 0, float64(p.wrote)/float64(max(p.all, 1))
	}
}

// goesOn tells whether the next piece may be written.
func (p *pace) goesOn(now time.Duration, taken int64) bool {
	return float64(taken-p.taken) >= p.due*float64(p.span) || float64(now-p.began) >= p.due*float64(p.lasts)
}

// next estimates when goesOn becomes true.
func (p *pace) next(now time.Duration, taken int64) time.Duration {
	at := p.began + time.Duration(p.due*float64(p.lasts)) + 1
	if taken -= p.taken; taken > 0 {
		left := p.due*float64(p.span) - float64(taken)
		at = min(at, now+max(time.Duration(left*float64(now-p.began)/float64(taken)), paceStep))
	}
	return at
}

// step begins a write-out when it is due, and keeps the present one going.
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
	case s.links.waits():
		return s.written.Round < s.links.before.Round && s.files.dirty < s.sweep.maxDirty()
	case wb.pending == 0:
		return s.written.Round < s.added.Round
	case s.files.dirty >= s.sweep.maxDirty() && !s.recovering:
		return false // a sweep is under way and makes room
	}
	return s.unpaced || wb.memoryWanted || wb.pending >= wb.threshold || s.now-wb.oldest >= s.o.WriteOutEvery
}

func (wb *writeback) beginPass(seal bool) {
	s := wb.s
	p := &wb.pass
	upTo := s.added
	if s.links.waits() {
		upTo = s.links.before
	}
	p.active, p.seal, p.upTo = true, seal, upTo
	p.pace = pace{
		began: s.now, taken: wb.taken,
		span: int64(float64(wb.pending) * paceShare), lasts: time.Duration(float64(s.o.WriteOutEvery) * paceShare),
		piece: pieceFor(wb.taken-p.pace.taken, s.now-p.pace.began), // since the pass before began
	}
	p.queue, p.at = append(p.queue[:0], wb.dirtyStreams...), 0
	for _, st := range wb.dirtyStreams {
		end := len(st.runs)
		for end > st.head && st.runs[end-1].round.Number > upTo.Round && upTo != s.added {
			end--
		}
		st.queued, st.inPass, st.due = end < len(st.runs), true, end-st.head
		s.links.mark(st)
	}
	wb.dirtyStreams = slices.DeleteFunc(wb.dirtyStreams, func(st *stream) bool { return !st.queued })
	wb.threshold = max(s.o.WriteOutBytes, min(int64(len(p.queue))*streamBytes, s.o.WriteOutMost))
	if seal {
		wb.beginSeal()
	}
	// A header or a pad for each stream may be more than the records.
	p.pace.all = wb.pending + int64(len(p.queue))*ring.BlockSize
}

// beginSeal has the pass end every file that was written since the last sweep.
func (wb *writeback) beginSeal() {
	p := &wb.pass
	for i, st := range wb.unsealed {
		st.unsealed = false
		if !st.inPass {
			st.inPass = true
			p.queue = append(p.queue, st)
		}
		wb.unsealed[i] = nil
	}
	wb.unsealed = wb.unsealed[:0]
	wb.s.sweep.begin(p.upTo)
}

// pumpPass starts streams of the pass, up to the limits, and ends the pass behind the last write. What a stream does may
// call it again; the outermost call does the work.
func (wb *writeback) pumpPass() {
	s := wb.s
	p := &wb.pass
	if !p.active || p.pumping || s.err != nil {
		return
	}
	p.pumping = true
	for p.at < len(p.queue) && p.running < maxWriters && len(wb.waiting) == 0 && s.err == nil && !s.paused() {
		st := p.queue[p.at]
		p.queue[p.at] = nil
		p.at++
		s.slice++
		p.running++
		wb.advance(st)
	}
	p.pumping = false
	if p.at == len(p.queue) && p.running == 0 && p.writes == 0 && s.err == nil {
		wb.endPass()
	}
}

func (wb *writeback) endPass() {
	s := wb.s
	p := &wb.pass
	p.active, wb.memoryWanted = false, false
	if wb.pending > 0 {
		wb.oldest = s.now
	}
	moved := p.upTo.Round > s.written.Round
	s.written = p.upTo
	if moved && s.onWritten != nil {
		s.onWritten(s.written.Round)
	}
	if p.seal {
		s.sweep.sync()
	}
	wb.step()
}

// advance does what can be done for a stream of the pass: it writes what waits, opening and beginning files as needed.
// What it starts may end at once and call it again; the outermost call does the work.
//
// The pass goes on behind that work, not within it: the stream may be the last one of its pass and at once part of the
// next, which has to find it at rest.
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

// advanceOnce does the next thing for a stream. It returns false where the stream has to wait or has left the pass.
func (wb *writeback) advanceOnce(st *stream) bool {
	switch {
	case st.dropped:
		wb.discard(st)
		wb.leavePass(st)
		return false
	case st.linked > 0:
		if !wb.s.links.index(st) {
			wb.waiting = append(wb.waiting, st)
			return false
		}
		return true
	case st.due == 0 && !(wb.pass.seal && st.active != nil && format.PadLen(st.off) > 0):
		wb.leavePass(st)
		return false
	case st.active != nil && (st.held == nil || st.cut):
		wb.openActive(st)
		return true
	case st.active == nil, wb.rollDue(st) && format.PadLen(st.off) == 0:
		wb.startFile(st, st.runs[st.head].first)
		return true
	}
	if wb.large(st) && st.active.direct < 0 && !st.active.noDirect {
		wb.openDirect(st)
		return true
	}
	if !wb.gather(st) {
		wb.waiting = append(wb.waiting, st)
		return false
	}
	return true
}

// rollDue tells whether the next run begins a new file.
func (wb *writeback) rollDue(st *stream) bool {
	if st.head == len(st.runs) || st.runs[st.head].pos > 0 || st.off <= format.SegmentHeaderLen {
		return false
	}
	r := &st.runs[st.head]
	limit := wb.s.o.SegmentMaxBytes
	if st.id.Kind != Messages {
		limit = MaxSegmentBytes
		if wb.s.snaps.covers(st.id.Kind, st.active.base) {
			limit = wb.s.o.LogRollBytes
		}
	}
	return r.roll || r.link > 0 || st.off+int64(len(r.data)) > limit
}

// leavePass ends a stream's part in the pass; its writes may still be under way. Only advanceOnce calls it.
func (wb *writeback) leavePass(st *stream) {
	st.inPass = false
	wb.letGo(st)
	wb.pass.running--
	if wb.pass.seal && !st.dropped && st.active != nil && st.wnext > 1 {
		st.sealed = format.Checkpoint{Next: st.wnext, Base: st.active.base, Offset: uint32(st.off), LastMs: st.lastMs}
	}
	wb.settle(st)
}

// settle moves what can be read behind the stream's last completed write.
func (wb *writeback) settle(st *stream) {
	if st.inflight > 0 || st.inPass {
		return
	}
	if st.active != nil {
		st.readNext, st.readOff, st.readSeg = st.wnext, st.off, st.active
	}
}

// gather copies what waits for a stream into the write buffer and submits it as one write. It returns false where no
// buffer is free, or enough was copied in this step.
func (wb *writeback) gather(st *stream) bool {
	if !wb.mayCopy() {
		return false
	}
	w := wb.takeBuffer()
	if w == nil {
		return false
	}
	off := st.off
	direct := wb.large(st) && st.active.direct >= 0
	if direct {
		// Whole blocks of the file are whole blocks in memory.
		w.used = min(w.used+int((off-int64(w.used))&(ring.BlockSize-1)), writeBufferBytes)
	}
	room := wb.roomFor(st, w.slab.Bytes()[w.used:], direct)
	n := wb.fill(st, room, direct)
	if n == 0 {
		// The rest of the buffer is too small.
		wb.buffer = nil
		if w.refs == 0 {
			w.used = 0
			wb.buffers = append(wb.buffers, w)
		}
		return true
	}
	w.used += n
	wb.copied += n
	wb.pass.pace.copies(n)
	wb.submitPieces(st, w, off, room[:n:n], direct)
	if w.used == writeBufferBytes {
		wb.buffer = nil
	}
	return true
}

// roomFor returns how much of the rest of a write buffer a stream's next write may take; nothing where it needs another buffer.
//
// Direct writes of a stream with more than a piece end at multiples of the piece in the file. So no block between two of them goes through
// the page cache, and they don't straddle the units in which devices allocate: see docs/internals/perf-decisions.md.
func (wb *writeback) roomFor(st *stream, rest []byte, direct bool) []byte {
	piece := wb.pass.pace.piece
	if wb.hurried() {
		piece = writeBufferBytes
	}
	if !direct || st.pending < int64(piece) || wb.padDue(st, direct) { // a pad is never cut, and may reach into the next block
		return rest[:min(len(rest), piece)]
	}
	if n := piece - int(st.off%int64(piece)); n <= len(rest) {
		return rest[:n]
	}
	return nil
}

// hurried tells whether a write-out goes as fast as it can: somebody waits for it, and adds nothing meanwhile that would set
// the pace; or it has fallen behind.
func (wb *writeback) hurried() bool {
	return wb.s.unpaced || wb.hurry || wb.memoryWanted || len(wb.s.restarts.list) > 0 || wb.pending >= 3*wb.threshold/2
}

// mayCopy tells whether more may be copied to write buffers at this moment.
func (wb *writeback) mayCopy() bool {
	return wb.copied < stepBytes && (wb.pass.pace.goesOn(wb.s.now, wb.taken) || wb.hurried())
}

// fill copies header, records and pad into room, as much as fits, and moves the stream's end.
func (wb *writeback) fill(st *stream, room []byte, direct bool) int {
	n := 0
	if st.off == 0 {
		if len(room) < format.SegmentHeaderLen {
			return 0
		}
		st.active.createdMs = max(wb.s.o.Wall(), st.lastMs) // a clock that was set back doesn't make the records before older
		format.PutSegmentHeader(room, &format.SegmentHeader{
			Stream: st.id, Journal: wb.s.o.Journal, Base: st.active.base, CreatedMs: st.active.createdMs,
		})
		n = format.SegmentHeaderLen
		st.off = format.SegmentHeaderLen
		st.index.Write(room[:n])
	}
	for st.due > 0 && n < len(room) && !wb.rollDue(st) {
		n += wb.fillRun(st, room[n:])
	}
	if pad := format.PadLen(st.off); pad > 0 && pad <= len(room)-n && wb.padDue(st, direct) {
		clear(room[n : n+pad])
		st.index.Write(room[n : n+pad])
		n += pad
		st.off += int64(pad)
	}
	return n
}

// padDue tells whether the stream's file ends here on a block boundary.
func (wb *writeback) padDue(st *stream, direct bool) bool {
	if st.due == 0 {
		return wb.pass.seal || direct
	}
	return wb.rollDue(st)
}

// fillRun copies the next run, or a part of it.
func (wb *writeback) fillRun(st *stream, room []byte) int {
	r := &st.runs[st.head]
	if r.pos == 0 && st.id.Kind == Messages {
		wb.beginRun(st, r)
	}
	n := copy(room, r.data[r.pos:])
	wb.passRun(st, r, n)
	return n
}

// beginRun indexes the records of a partition's next run, which stands at the stream's end.
func (wb *writeback) beginRun(st *stream, r *run) {
	lastMs, dueMs := st.index.MarkRun(r.data, st.off)
	st.lastMs, st.active.dueMs = max(st.lastMs, lastMs), max(st.active.dueMs, dueMs)
	st.active.writing.extend(st.active, span{st.off, st.off + int64(len(r.data)), r.first, r.last + 1})
	wb.copied += wb.s.side.keys.observe(st, r)
	if st.ages.writtenFrom == 0 {
		st.ages.writtenFrom = r.first
	}
}

// passRun moves the stream's end past n more bytes of its next run.
func (wb *writeback) passRun(st *stream, r *run, n int) {
	if st.id.Kind == Messages {
		st.index.Write(r.data[r.pos : r.pos+n])
	}
	st.off += int64(n)
	wb.pending -= int64(n)
	st.pending -= int64(n)
	if r.pos += n; r.pos == len(r.data) {
		st.wnext = r.last + 1
		r.round.Release()
		*r = run{}
		st.head++
		st.due--
		if st.head == len(st.runs) && cap(st.runs) > 256 { // as many may never wait again
			st.runs, st.head = nil, 0
		}
	}
}

// hasBuffer tells whether a write buffer has room.
func (wb *writeback) hasBuffer() bool { return wb.buffer != nil || len(wb.buffers) > 0 }

// takeBuffer returns the write buffer with room, or nil.
func (wb *writeback) takeBuffer() *writeBuffer {
	if wb.buffer == nil {
		if len(wb.buffers) == 0 {
			return nil
		}
		wb.buffer = wb.buffers[len(wb.buffers)-1]
		wb.buffers = wb.buffers[:len(wb.buffers)-1]
	}
	return wb.buffer
}

// large tells whether enough waits for a stream to write it past the page cache.
func (wb *writeback) large(st *stream) bool {
	return wb.s.o.DirectBytes >= 0 && st.pending >= wb.s.o.DirectBytes && st.id.Kind == Messages
}

// submitPieces writes buf at off: its whole blocks directly, if so asked and if they are worth it, the rest through the
// page cache. A block is never written both ways.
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
	wb.submitPiece(st, w, seg.direct, off+int64(head), buf[head:head+body])
	if head+body < len(buf) {
		wb.submitPiece(st, w, seg.fd, off+int64(head+body), buf[head+body:])
	}
}

func (wb *writeback) submitPiece(st *stream, w *writeBuffer, fd int, off int64, buf []byte) {
	s := wb.s
	var p *piece
	if n := len(wb.pieces); n > 0 {
		p = wb.pieces[n-1]
		wb.pieces = wb.pieces[:n-1]
	} else {
		p = &piece{s: s}
		p.op.Done = p.done
	}
	seg := st.active
	s.files.use(seg)
	s.files.markDirty(seg, len(buf))
	s.free.spend(len(buf))
	wb.markUnsealed(st)
	w.refs++
	seg.writes++
	st.inflight++
	wb.pass.writes++
	s.inflight++
	p.seg, p.buf = seg, w
	p.op.Kind, p.op.FD, p.op.Off, p.op.Buf = ring.Write, fd, off, buf
	// Into the page cache by the store's own thread: io_uring gives each such write to a worker thread of the kernel, to wake
	// which takes as long as the write.
	p.op.Inline = fd == seg.fd
	seg.buffered = seg.buffered || p.op.Inline
	s.disk.Submit(&p.op)
}

// markUnsealed notes that the pass changes a stream's file, so that the next sweep seals it.
func (wb *writeback) markUnsealed(st *stream) {
	if !st.unsealed && !wb.pass.seal {
		st.unsealed = true
		wb.unsealed = append(wb.unsealed, st)
	}
}

// done ends a write.
func (p *piece) done(op *ring.Op) {
	s, seg, w := p.s, p.seg, p.buf
	s.inflight--
	switch full := NoSpace(op.Err); {
	case op.Err == nil, full && seg.st.dropped:
	case full && s.err == nil:
		s.starve("write segment", op.Err, func() {
			s.inflight++
			s.disk.Submit(&p.op)
		})
		seg.st.openLoads(seg)
		return
	default:
		s.fail("write segment", seg.st.path(seg), op.Err)
	}
	p.seg, p.buf, p.op.Buf = nil, nil, nil
	s.writer.pieces = append(s.writer.pieces, p)
	s.writer.pass.writes--
	if w.refs--; w.refs == 0 {
		w.used = 0
		if w != s.writer.buffer {
			s.writer.buffers = append(s.writer.buffers, w)
		}
	}
	st := seg.st
	st.inflight--
	seg.writes--
	s.files.release(seg)
	s.writer.settle(st)
	if seg.writes == 0 && s.err == nil {
		seg.partial = nil
		st.openLoads(seg)
	}
	s.writer.resumeWaiting()
	s.writer.pumpPass()
}

// resumeWaiting goes on with the streams that wait for a buffer, or for the next step.
func (wb *writeback) resumeWaiting() {
	for len(wb.waiting) > 0 && wb.mayCopy() && wb.hasBuffer() && wb.s.err == nil {
		st := wb.waiting[0]
		copy(wb.waiting, wb.waiting[1:])
		wb.waiting = wb.waiting[:len(wb.waiting)-1]
		wb.advance(st)
	}
}

// withdrawDropped takes the streams of deleted topics out of what they wait for: their turn in a write-out or a publication, or a
// write buffer. On a full disk that may be for ever, and their deletion is what makes room.
func (wb *writeback) withdrawDropped() {
	dropped := func(st *stream) bool { return st.dropped }
	wb.dirtyStreams = slices.DeleteFunc(wb.dirtyStreams, dropped)
	wb.unsealed = slices.DeleteFunc(wb.unsealed, dropped)
	p := &wb.pass
	p.queue = p.queue[:p.at+len(slices.DeleteFunc(p.queue[p.at:], func(st *stream) bool {
		if st.dropped {
			wb.discard(st)
			st.inPass = false
		}
		return st.dropped
	}))]
	for {
		i := slices.IndexFunc(wb.waiting, dropped)
		if i < 0 {
			break
		}
		st := wb.waiting[i]
		wb.waiting = slices.Delete(wb.waiting, i, i+1)
		wb.advance(st)
	}
	wb.s.publish.cancel(func(pub *publication) bool { return pub.st != nil && pub.st.dropped })
	wb.pumpPass()
}

// discard forgets what waits to be written.
func (wb *writeback) discard(st *stream) {
	for i := st.head; i < len(st.runs); i++ {
		r := &st.runs[i]
		wb.pending -= int64(len(r.data) - r.pos)
		r.round.Release()
		*r = run{}
	}
	st.runs, st.head, st.due, st.pending = st.runs[:0], 0, 0, 0
	st.linked, st.linkedFile = 0, nil
}
