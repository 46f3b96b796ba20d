package check

import "slices"

// Diverged is the rule that a follower has the leader's log.
const Diverged Rule = "diverged"

// checkReplica applies Diverged. The follower was read later, so retention and compaction may have gone on.
func (c *checker) checkReplica(r Replica) {
	has, end := map[Position]bool{}, map[int]uint64{}
	for _, e := range r.Log {
		has[e.At] = true
	}
	for _, e := range c.Log {
		end[e.At.Partition] = e.At.Sequence
		m := c.sent[e.ID()]
		if _, hosted := r.Removed[e.At.Partition]; !hosted || has[e.At] || m == nil {
			continue
		}
		if !c.excuse(readLater, c.removal(m, e.At, r.Removed) != noExcuse || (c.Compacted && e.RedrivenTo != "")) {
			c.report(Diverged, "%s lacks %s at %s", r.Node, m, e.At)
		}
	}
	for _, e := range r.Log {
		leaders, stored := c.entries[e.At]
		if stored && leaders == e {
			continue
		}
		if stored && leaders.Content == e.Content && leaders.Stored != e.Stored {
			c.report(Diverged, "%s stamps %s with %v, and the leader with %v", r.Node, e.At, e.Stored, leaders.Stored)
		} else if stored || !c.excuse(readLater, c.mayBeExtra(e, end[e.At.Partition])) {
			c.report(Diverged, "%s has %.60q at %s, and the leader %.60q", r.Node, e.Content, e.At, leaders.Content)
		}
	}
}

// checkReader requires an ordinary reader to get the log without the copies that were redriven to one group.
func (c *checker) checkReader(r Replica) {
	isCopy := func(e Entry) bool { return e.RedrivenTo != "" }
	for _, e := range filter(r.Log, isCopy) {
		c.report(Redelivered, "%s shows a reader %s at %s, which was redriven to %s alone", r.Node, e.ID(), e.At,
			e.RedrivenTo)
	}
	r.Log = slices.Concat(r.Log, filter(c.Log, isCopy))
	c.checkReplica(r)
}

// mayBeExtra reports whether a follower may have an entry that the leader's log, which ended at end, did not have:
// the leader had removed it, or a request with an unknown outcome took effect late.
func (c *checker) mayBeExtra(e Entry, end uint64) bool {
	m := c.sent[e.ID()]
	owner, taken := c.positions.owner[e.At]
	if m == nil || m.Content != e.Content || !m.publishable() || (taken && owner != m.ID()) {
		return false
	}
	late := e.At.Sequence > max(end, c.Removed[e.At.Partition])
	if e.RedrivenTo != "" {
		_, inDoubt := c.redrivesSince(e.RedrivenTo, 0)
		return c.Compacted || c.removable(m, e.At) || (late && inDoubt > 0)
	}
	return c.removable(m, e.At) || (late && (!c.published(m) || !c.promisedOnce(m)))
}
