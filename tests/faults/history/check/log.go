package check

import "slices"

// checkLog requires the log to have nothing but what was sent, and a message to account for each gap.
func (c *checker) checkLog() {
	last, gaps := map[int]uint64{}, newGaps(c)
	for _, e := range c.Log {
		p := e.At.Partition
		want := max(last[p], c.Removed[p]) + 1
		for want < e.At.Sequence && gaps.explain(Position{p, want}) {
			want++
		}
		if e.At.Sequence != want {
			c.report(Misplaced, "the log continues with %s instead of sequence %d", e.At, want)
		}
		last[p] = e.At.Sequence
		if m := c.origin(e.Content, "the log at "+e.At.String()); m != nil && !m.publishable() {
			c.report(Phantom, "%s is stored at %s, but it was refused or never committed", m, e.At)
		}
	}
}

// gaps assigns the sequences that the log lacks to aborted or compacted messages.
type gaps struct {
	*checker
	// inDoubt are the messages that may have left a gap where nobody saw them, in the order in which they were sent.
	inDoubt []*Message
	// used counts how many of them each partition needs, and total how many all do.
	used  map[int]int
	total int
	// controls counts the control records of each partition.
	controls map[int]int
}

func newGaps(c *checker) *gaps {
	inDoubt := filter(c.Messages, func(m *Message) bool {
		return c.mayLeaveGap(m) && (len(c.positions.of[m.ID()]) == 0 || !c.promisedOnce(m))
	})
	return &gaps{checker: c, inDoubt: inDoubt, used: map[int]int{}, controls: map[int]int{}}
}

func (c *checker) mayLeaveGap(m *Message) bool {
	return m != nil && !m.Oversized && (m.Transaction != "" || c.Compacted)
}

// explain is called in the order of each partition. Other rules decide whether a known message may be missing.
func (g *gaps) explain(at Position) bool {
	if id, known := g.positions.owner[at]; known {
		return g.excuse(knownGap, g.mayLeaveGap(g.sent[id]))
	}
	// A delivery during a backup claims no position, but the backup may have included it.
	if g.excuse(knownGap, g.Compacted && slices.ContainsFunc(g.Jobs, func(j *Job) bool { return j.At == at })) {
		return true
	}
	if g.excuse(controlGap, g.PagesAborts && g.controls[at.Partition] < g.abortsBefore(at)) {
		g.controls[at.Partition]++
		return true
	}
	if g.total == len(g.inDoubt) {
		return false
	}
	m := g.inDoubt[g.used[at.Partition]]
	g.used[at.Partition]++
	g.total++
	return g.excuse(unknownGap, g.positions.reached(at.Partition, m.Sent) < at.Sequence)
}

// abortsBefore counts the transactions that may have been aborted earlier in a position's partition.
func (g *gaps) abortsBefore(at Position) int {
	aborts := map[string]bool{}
	earlier := func(p Position) bool { return p.Partition == at.Partition && p.Sequence < at.Sequence }
	for _, m := range g.Messages {
		if m.Transaction != "" && !g.published(m) && slices.ContainsFunc(g.positions.candidates(m), earlier) {
			aborts[m.Transaction] = true
		}
	}
	return len(aborts)
}
