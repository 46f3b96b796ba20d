package check

import "slices"

// Partial is the rule that a Kafka transaction is stored whole or not at all.
const Partial Rule = "partial"

// checkTransactions applies Partial, also where the producer did not learn the outcome.
func (c *checker) checkTransactions() {
	stored := map[string]*Message{} // by transaction
	for _, m := range c.Messages {
		if m.Transaction != "" && len(c.copies[m.ID()]) > 0 {
			stored[m.Transaction] = m
		}
	}
	for _, m := range c.Messages {
		if other := stored[m.Transaction]; other != nil && len(c.copies[m.ID()]) == 0 && !c.excuseRemoval(m) {
			c.report(Partial, "%s is stored, but not %s, which is in the same transaction", other, m)
		}
	}
}

// stableBound lowers the bound of a purge to where a Kafka transaction that may have been open can have added the
// partition. That precedes its first message there, but follows whatever was seen before that message was sent.
func (c *checker) stableBound(p Purge) Position {
	for _, m := range c.Messages {
		if m.Transaction == "" || m.Sent > p.Told || c.endedBefore(m, p.Sent) {
			continue
		}
		for _, at := range c.positions.candidates(m) {
			at.Sequence = min(at.Sequence, c.positions.reached(at.Partition, m.Sent)+1)
			if p.covers(at) {
				p.Before = at
			}
		}
	}
	return p.Before
}

// endedBefore reports whether m's transaction, or a later one with the same transactional id, had durably ended at t.
func (c *checker) endedBefore(m *Message, t Time) bool {
	ended := func(o *Message) bool { return o.Outcome == Confirmed && o.Answered <= t && !c.rolledBack(o) }
	id := m.Producer.TransactionalID
	return ended(m) || (id != "" && slices.ContainsFunc(c.Messages, func(o *Message) bool {
		return o.Producer.TransactionalID == id && o.Sent > m.Sent && ended(o)
	}))
}
