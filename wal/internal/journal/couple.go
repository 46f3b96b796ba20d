package journal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
)

// Rounds that wait for the device share a write if they are adjacent in memory and in the file, because a flush costs
// about the same for one round as for a hundred. A write has up to MaxRoundBytes. The rounds still count in order, and
// recovery sees nothing special.

// maxBacklogBytes bounds the unflushed rounds of a slow journal, give or take one. That is 4,096 of the smallest.
const maxBacklogBytes = 16 << 20

// Couple makes rounds that are sealed from now on wait for Uncouple. Busy admits up to MaxRoundsInFlight of them.
func (j *Journal) Couple() { j.coupling = true }

// Uncouple sends what was sealed since Couple to the device.
func (j *Journal) Uncouple() {
	j.coupling = false
	j.dispatch()
}

// SetSlow is for an owner that has better things to do than to wait for a slow device. While it is set, no write blocks
// the owner, and up to 16 MiB of rounds can be sealed. They go to the device together when it becomes free.
func (j *Journal) SetSlow(slow bool) { j.slow = slow }

// SetClock sets the clock of Round.Submitted and WritingSince.
func (j *Journal) SetClock(now func() time.Duration) { j.now = now }

// Submitted returns when a flushed round went to the device, and the size of all rounds that went at that moment.
func (r *Round) Submitted() (at time.Duration, bytes int) { return r.submittedAt, r.submittedBytes }

// WritingSince returns when the oldest round at the device went there, or 0 if there is none.
func (j *Journal) WritingSince() time.Duration {
	if len(j.flight) == j.waiting {
		return 0
	}
	return j.flight[0].submittedAt
}

// DeviceFull reports whether the device has as many rounds as MaxInFlight allows.
func (j *Journal) DeviceFull() bool { return len(j.flight)-j.waiting >= j.opts.MaxInFlight }

// Busy reports that no further round can be sealed now.
func (j *Journal) Busy() bool {
	if j.slow {
		return j.DeviceFull() && j.flightBytes >= maxBacklogBytes
	}
	return j.DeviceFull() || j.waiting >= MaxRoundsInFlight
}

// couple adds r, which has its place in memory and in the file, to the last waiting write, or begins another one.
func (j *Journal) couple(r *Round) {
	if first := j.coupled; first != nil && first.precedes(r) {
		first.op.Buf = first.op.Buf[:len(first.op.Buf)+r.padded]
		r.carrier = first
	} else {
		if j.coupling {
			j.dispatch() // the previous write cannot grow any more
		}
		j.coupled = r
	}
	j.flight = append(j.flight, r)
	j.flightBytes += r.padded
	j.waiting++
}

// precedes reports whether the write of r ends where next begins.
func (r *Round) precedes(next *Round) bool {
	buf, n := r.op.Buf, len(r.op.Buf)
	return !next.isSplit() && next.file == r.file && next.op.Off == r.op.Off+int64(n) &&
		cap(buf)-n >= next.padded && &buf[:n+1][n] == &next.buf[0]
}

// dispatchIfFree sends the waiting writes, unless they wait for Uncouple or for the device.
func (j *Journal) dispatchIfFree() {
	if !j.coupling && !j.DeviceFull() {
		j.dispatch()
	}
}

// dispatch sends the waiting writes.
func (j *Journal) dispatch() {
	if j.waiting == 0 {
		return
	}
	rounds := j.flight[len(j.flight)-j.waiting:]
	j.coupled, j.waiting = nil, 0
	now, bytes := time.Duration(0), 0
	if j.now != nil {
		now = j.now()
	}
	for _, r := range rounds {
		bytes += r.padded
	}
	for _, r := range rounds {
		r.submittedAt, r.submittedBytes = now, bytes
		if r.carrier != nil {
			continue
		}
		j.submitRuns(r)
		// A small write that is alone at the device is done in place: the owner would only wait for it.
		r.op.Inline = !j.slow && len(r.op.Buf) <= j.opts.InlineRoundBytes && j.flight[0] == r && !r.isSplit()
		j.disk.Submit(&r.op)
	}
}

// submitRuns sends a split round's writes to run files, unless that has been done.
func (j *Journal) submitRuns(r *Round) {
	if !r.runsWait {
		return
	}
	r.runsWait = false
	for i := range r.split.ops {
		if mutant.Is("run-not-flushed") {
			r.split.ops[i].Kind = ring.Write
		}
		j.disk.Submit(&r.split.ops[i])
	}
	if d, ok := j.disk.(interface{ Flush() }); ok {
		d.Flush()
	}
}
