package journal

// Rounds that wait for the device together, as those of a follower that was away for a moment do, are one write: a flush costs about the same
// for one round and for a hundred.

// Couple has rounds that are sealed from now on wait for Uncouple. Those that lie behind one another in memory and in the file are then
// written at once. They count in their order all the same, and recovery sees rounds as it always does. Meanwhile Busy allows as many as one
// write takes.
func (j *Journal) Couple() { j.coupling = true }

// Uncouple sends what was sealed since Couple to the device.
func (j *Journal) Uncouple() {
	j.coupling = false
	j.dispatch()
}

// couple makes r, which has its place in memory and in the file, part of the write that waits, or the first one of the next.
func (j *Journal) couple(r *Round) {
	if first := j.coupled; first != nil {
		buf, n := first.op.Buf, len(first.op.Buf)
		if !r.isSplit() && r.file == first.file && r.op.Off == first.op.Off+int64(n) &&
			cap(buf)-n >= r.padded && &buf[:n+1][n] == &r.buf[0] {
			first.op.Buf = buf[:n+r.padded]
			r.carrier = first
			j.together++
			return
		}
		j.dispatch()
	}
	j.coupled, j.together = r, 1
}

// dispatch sends the write that waits, if there is one.
func (j *Journal) dispatch() {
	first := j.coupled
	if first == nil {
		return
	}
	j.coupled, j.together = nil, 0
	// A small write that is alone at the device is done in place: the owner would only wait for it.
	first.op.Inline = len(first.op.Buf) <= j.opts.InlineRoundBytes && j.flight[0] == first && !first.isSplit()
	j.disk.Submit(&first.op)
}

// Busy tells that as many rounds are at the device as may be, or wait for it.
func (j *Journal) Busy() bool {
	return len(j.flight)-j.together >= j.opts.MaxInFlight || j.together >= MaxRoundsInFlight
}
