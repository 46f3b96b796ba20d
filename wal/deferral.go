package wal

import "github.com/mortarmq/mortarmq/internal/logevent"

// deferral postpones writeback while many partitions have little to write, and then spreads it. A visit to a file costs
// about the same for one record as for fifty, so a pass each second would do fifty times the work. The records are safe
// in the journal meanwhile, and consumers read them from their rounds.
//
// A deferred pass begins with the next sweep, or once the rounds since the previous pass take thresholdBytes of memory.
// It ends before nearly as much has been added again. The rounds thus take less than twice StoreOptions.WriteOutMost,
// as they do under heavy traffic.
type deferral struct {
	s *Store
	// roundBytesAtPass is roundMeter.totalBytes when the last pass began.
	roundBytesAtPass int64
	// spreadsPass is set while the current pass follows pace instead of its writebackPacer. flushesFiles is set if it
	// then also flushes each file right after writing it.
	spreadsPass, flushesFiles bool
	// Each stream and each piece of the pass takes one turn of pace. grantedPieces counts the pieces that had theirs.
	pace          filePace
	grantedPieces int
}

// isActive reports whether the next pass waits beyond its usual age. It does so only while there are commits to
// protect, and few enough of them that the pass can be spread.
func (d *deferral) isActive() bool {
	s, streams := d.s, len(d.s.writer.dirtyStreams)
	if streams <= s.o.SliceFiles || !s.o.Budgets.Commits.IsRecent(s.now) || s.spaceWaiters.diskFull {
		return false
	}
	return s.rounds.timeToAdd(d.passBudgetBytes(streams)) >= minSpreadTime
}

// thresholdBytes returns the memory of rounds at which a deferred pass over that many streams is due.
func (d *deferral) thresholdBytes(streams int) int64 {
	o := &d.s.o
	if o.WriteOutMost == 0 {
		return o.WriteOutBytes
	}
	return min(max(o.WriteOutBytes, int64(streams)*targetPassBytesPerStream), o.WriteOutMost)
}

// passBudgetBytes returns how much may be added while a pass over that many streams is spread.
func (d *deferral) passBudgetBytes(streams int) int64 {
	return min(int64(float64(d.thresholdBytes(streams))*passCatchUpFraction), d.s.journalSpace/2)
}

// isPassDue reports whether the deferred rounds take too much memory.
func (d *deferral) isPassDue() bool {
	s := d.s
	return s.rounds.totalBytes-d.roundBytesAtPass >= d.thresholdBytes(len(s.writer.dirtyStreams))
}

// shouldSweepEarly reports whether the pass that is due should be the next sweep's, which would otherwise visit every
// file again a few seconds later.
func (d *deferral) shouldSweepEarly() bool {
	s := d.s
	return d.isActive() && d.isPassDue() && s.now-s.sweep.lastStartedAt >= s.o.SweepEvery*2/3
}

// beginPass chooses how to pace the pass whose queue has just been filled.
func (d *deferral) beginPass(p *writebackPass) {
	s := d.s
	d.roundBytesAtPass, d.grantedPieces = s.rounds.totalBytes, 1
	d.pace.begin(s, s.o.SweepEvery*3/4, d.passBudgetBytes(len(p.queue)))
	d.spreadsPass = len(p.queue) > s.o.SliceFiles && d.pace.timeLeft(s) > 0
	// Written files stay open until they are flushed, and would reach the limit and be flushed in a burst.
	lacksDescriptors := s.o.FileLimit > 0 && len(p.queue) > s.o.FileLimit/2
	d.flushesFiles = d.spreadsPass && (p.padsFiles || lacksDescriptors)
	if d.spreadsPass {
		s.log.Debug("writeback is spread over time", logevent.WritebackSpread.Attr(), "files", len(p.queue))
	}
}

func (d *deferral) endPass() { d.spreadsPass, d.flushesFiles = false, false }

// isSpreading reports whether the current pass is spread, and does not have to run at full speed at this moment.
func (d *deferral) isSpreading() bool { return d.spreadsPass && d.pace.timeLeft(d.s) > 0 }

// turnsLeft estimates the streams and pieces that the pass has yet to start.
func (d *deferral) turnsLeft() int {
	p := &d.s.writer.pass
	pieces := max(p.pace.totalBytes-p.pace.writtenBytes, 0) / int64(p.pace.pieceBytes)
	return max(len(p.queue)-p.nextStream+int(pieces), 1)
}

// tryStartStream reports whether the pass may start its next stream.
func (d *deferral) tryStartStream() bool {
	if !d.isSpreading() {
		return true
	}
	return d.s.files.flushesInFlight < maxSweepFlushes && d.pace.tryStart(d.s, d.turnsLeft())
}

// tryStartPiece reports whether a spread pass may copy bytes of its current piece.
func (d *deferral) tryStartPiece() bool {
	piece := d.s.writer.pass.pace.completePieces + 1
	if d.grantedPieces < piece && d.pace.tryStart(d.s, d.turnsLeft()) {
		d.grantedPieces = piece
	}
	return d.grantedPieces == piece
}

// onStreamWritten flushes the file of a stream whose part of the pass is complete, if the pass does that. A file that
// is in use, or that an earlier sweep is about to flush, is left to the sweeps: only one of two concurrent flushes
// would report an error.
func (d *deferral) onStreamWritten(st *stream) {
	if !d.flushesFiles || !d.isSpreading() || d.s.err != nil || st.dropped {
		return
	}
	if seg := st.active; seg != nil && seg.canFlushEarly() {
		d.s.files.flushEarly(seg)
	}
}

// awaitsFlushes reports whether the pass must wait for the flushes that it has started.
func (d *deferral) awaitsFlushes() bool { return d.flushesFiles && d.s.files.flushesInFlight > 0 }

// observeRead ends the deferral if a read asks for a record that awaits writeback. Its caller cannot get that record
// from memory, as with a parcel of the timer store, and retries until it is in the segment. Lookups by time continue
// in memory instead.
func (d *deferral) observeRead(st *stream, req *ReadRequest) {
	from := max(req.From, st.first)
	if req.Times == nil && !req.ByTime && from >= st.readableNext && from < st.nextAddedSequence {
		d.s.EndDeferral()
	}
}

// EndDeferral writes back at full speed what has been deferred or is being spread. Call it when someone waits for
// Written to advance. Unlike FreeMemory, it changes nothing under heavy traffic or with few partitions.
func (s *Store) EndDeferral() {
	if s.deferral.isActive() || s.deferral.spreadsPass {
		s.FreeMemory()
	}
}
