package journal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
)

// Rounds that wait for the device share a write if they are adjacent in memory and in the file, because a flush costs
// about the same for one round as for a hundred. A write has up to MaxRoundBytes. The rounds are still reported in
// order, and recovery sees nothing special.

const (
	// slowBacklogBytes is the backlog that SetSlow allows.
	slowBacklogBytes = 16 << 20
	// maxSubmitBytes is how much of a backlog goes to the device at once, and may be exceeded by one write. The age of
	// a write then shows whether the device has stalled, however long the backlog is.
	maxSubmitBytes = 4 << 20
)

// Couple holds back the rounds that are sealed until Uncouple, so that they can share a write. A write that the next
// round cannot join is submitted at once. Without SetBacklog, at most MaxRoundsInFlight rounds can wait.
func (j *Journal) Couple() { j.holdingWrites = true }

// Uncouple ends the effect of Couple and submits the waiting rounds.
func (j *Journal) Uncouple() {
	j.holdingWrites = false
	j.submitQueuedWrites()
}

// SetBacklog keeps a stalled device from holding up the journal's goroutine. No write blocks it any more, and rounds
// can be sealed until the given number of bytes is unflushed. The last round may exceed that limit. 0 ends the effect.
func (j *Journal) SetBacklog(bytes int64) { j.maxBacklogBytes = bytes }

// SetSlow is SetBacklog with 16 MiB if slow is set, and otherwise with 0.
func (j *Journal) SetSlow(slow bool) {
	j.maxBacklogBytes = 0
	if slow {
		j.maxBacklogBytes = slowBacklogBytes
	}
}

// submittedRounds returns how many of the unflushed rounds are at the device.
func (j *Journal) submittedRounds() int { return j.unflushed.Len() - j.unsubmittedRounds }

// writesMayBlock reports whether the journal's goroutine may wait for the device when it submits a round.
func (j *Journal) writesMayBlock() bool { return j.maxBacklogBytes == 0 }

// SetClock sets the clock of Round.Submitted and WritingSince.
func (j *Journal) SetClock(now func() time.Duration) { j.now = now }

// ReportWritesTo makes the journal keep w equal to WritingSince, for other goroutines to read.
func (j *Journal) ReportWritesTo(w *stat.OldestWrite) { j.oldestWrite = w }

// Submitted returns when a flushed round was submitted to the device, and the total size of the rounds that were
// submitted at that time.
func (r *Round) Submitted() (at time.Duration, bytes int) {
	return r.submittedAt, r.submittedGroupBytes
}

// WritingSince returns when the oldest round that is being written was submitted, or 0 if there is none.
func (j *Journal) WritingSince() time.Duration {
	if j.submittedRounds() == 0 {
		return 0
	}
	return (*j.unflushed.Front()).submittedAt
}

// DeviceFull reports whether the device has as many rounds as MaxInFlight allows.
func (j *Journal) DeviceFull() bool {
	return j.submittedRounds() >= j.opts.MaxInFlight
}

// Busy reports whether too many rounds are unflushed for another to be sealed.
func (j *Journal) Busy() bool {
	if j.maxBacklogBytes > 0 {
		return j.UnflushedBytes() >= j.maxBacklogBytes
	}
	return j.DeviceFull() || j.unsubmittedRounds >= MaxRoundsInFlight
}

// queueWrite adds r, whose place in memory and in the file is fixed, to the last queued write, or begins another one.
func (j *Journal) queueWrite(r *Round) {
	if first := j.queuedWriteFirstRound; first != nil && first.canShareWrite(r) {
		first.op.Buf = first.op.Buf[:len(first.op.Buf)+r.paddedBytes]
		r.firstRoundOfWrite = first
	} else {
		if j.holdingWrites {
			j.submitQueuedWrites() // the previous write cannot grow any more
		}
		j.queuedWriteFirstRound = r
	}
	j.unflushed.Push(r)
	j.unflushedBytes += r.paddedBytes
	j.unsubmittedRounds++
}

// canShareWrite reports whether next can join the write of r: it must begin where that write ends, both in memory and
// in the file, and must not be split.
func (r *Round) canShareWrite(next *Round) bool {
	buf, n := r.op.Buf, len(r.op.Buf)
	return !next.isSplit() && next.file == r.file && next.op.Off == r.op.Off+int64(n) &&
		cap(buf)-n >= next.paddedBytes && &buf[:n+1][n] == &next.buf[0]
}

// submitIfDeviceFree submits the queued writes, unless Couple is in effect or the device is full.
func (j *Journal) submitIfDeviceFree() {
	if !j.holdingWrites && !j.DeviceFull() {
		j.submitQueuedWrites()
	}
}

// submitQueuedWrites submits the oldest queued writes, up to maxSubmitBytes.
func (j *Journal) submitQueuedWrites() {
	if j.unsubmittedRounds == 0 {
		return
	}
	first, bytes := j.submittedRounds(), 0
	for j.unsubmittedRounds > 0 {
		r := *j.unflushed.At(j.submittedRounds())
		if bytes >= maxSubmitBytes && r.firstRoundOfWrite == nil {
			break
		}
		bytes += r.paddedBytes
		j.unsubmittedRounds--
	}
	if j.unsubmittedRounds == 0 {
		j.queuedWriteFirstRound = nil
	}
	now := time.Duration(0)
	if j.now != nil {
		now = j.now()
	}
	if first == 0 {
		j.oldestWrite.Set(now) // before the device is called, because it may block
	}
	for i := first; i < j.submittedRounds(); i++ {
		r := *j.unflushed.At(i)
		r.submittedAt, r.submittedGroupBytes = now, bytes
		if r.firstRoundOfWrite != nil {
			continue
		}
		j.submitRunFileWrites(r)
		r.op.MayBlock = j.writesMayBlock()
		// A small write with no earlier round in flight runs inline, because the owner would only wait for it.
		r.op.Inline = r.op.MayBlock && len(r.op.Buf) <= j.opts.InlineRoundBytes && i == 0 && !r.isSplit()
		j.disk.Submit(&r.op)
	}
}

// submitRunFileWrites submits a split round's writes to its run files, unless they have already been submitted.
func (j *Journal) submitRunFileWrites(r *Round) {
	if !r.runWritesUnsubmitted {
		return
	}
	r.runWritesUnsubmitted = false
	for i := range r.split.ops {
		if mutant.Is("run-not-flushed") {
			r.split.ops[i].Kind = ring.Write
		}
		r.split.ops[i].MayBlock = j.writesMayBlock()
		j.disk.Submit(&r.split.ops[i])
	}
	if d, ok := j.disk.(interface{ Flush() }); ok {
		d.Flush()
	}
}
