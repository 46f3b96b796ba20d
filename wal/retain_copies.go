package wal

// KeepUntilFlushed says that some of a partition's records in [from, to) have been copied elsewhere, by rounds that the
// store already has. Trim then keeps their segments until a sweep has flushed those rounds. Otherwise a full disk,
// which stops writeback but not removals, could leave the only copy in the journal.
//
// Call it before Trim. A later call replaces the range, so an empty one ends the wait.
func (s *Store) KeepUntilFlushed(id StreamID, from, to Sequence) {
	st := s.streams.get(id)
	if st == nil {
		return
	}
	if st.copies == nil {
		if from >= to {
			return
		}
		st.copies = &copiedRecords{}
	}
	wasWaiting := st.copies.awaitsFlush()
	st.copies.setRange(from, to, s.lastAdded.Round)
	st.copies.onFlushed(s.checkpointedRound)
	if wasWaiting && s.err == nil {
		s.trims.resume(st)
	}
}

// copiedRecords tracks the records of a partition whose copies may be only in the journal.
type copiedRecords struct {
	// safeBefore is the sequence before which every record is discarded or has a flushed copy.
	safeBefore Sequence
	// newest covers all copies. oldest stays unchanged until it is flushed, so that continuous copying cannot postpone
	// every removal.
	oldest, newest copyPoint
}

// copyPoint says that the rounds up to round have the copies of the records before a sequence.
type copyPoint struct {
	before Sequence
	round  RoundNumber
}

func (c *copiedRecords) awaitsFlush() bool { return c != nil && c.safeBefore < c.newest.before }

func (c *copiedRecords) setRange(from, to Sequence, lastAdded RoundNumber) {
	c.safeBefore = max(c.safeBefore, from)
	if to > c.newest.before {
		c.newest.round = lastAdded
	}
	c.newest.before = to
	if c.oldest.before <= c.safeBefore || c.oldest.before > to {
		c.oldest = c.newest
	}
}

func (c *copiedRecords) onFlushed(upTo RoundNumber) {
	for _, p := range [...]copyPoint{c.oldest, c.newest} {
		if p.round <= upTo {
			c.safeBefore, c.oldest = max(c.safeBefore, p.before), c.newest
		}
	}
}

// limitTrim lowers the trim point first so that it spares the records whose copies are not flushed. oldest is the first
// sequence that the trim could remove. c may be nil.
func (c *copiedRecords) limitTrim(oldest, first Sequence) Sequence {
	if c.awaitsFlush() && oldest < c.newest.before {
		return min(first, c.safeBefore)
	}
	return first
}

// onCopiesFlushed resumes the trims that waited for the rounds up to upTo. A sweep calls it just before it writes its
// table, so that this table already omits their segments.
func (tr *trimmer) onCopiesFlushed(upTo RoundNumber) {
	for _, st := range tr.s.streamList {
		if st.copies.awaitsFlush() {
			st.copies.onFlushed(upTo)
			tr.resume(st)
		}
	}
}

// resume retries the trim of a partition that has waited for its copies.
func (tr *trimmer) resume(st *stream) {
	tr.s.kept.mayHaveRemovable = true
	if first := tr.trimPoints[st.id]; st.first < first {
		tr.trim(st, first)
	}
}
