package check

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
		if other := stored[m.Transaction]; other != nil && len(c.copies[m.ID()]) == 0 && !c.mayBeRemoved(m) {
			c.report(Partial, "%s is stored, but not %s, which is in the same transaction", other, m)
		}
	}
}

// mayBeRemoved reports whether retention, a purge or compaction has reached a position that m may have had.
func (c *checker) mayBeRemoved(m *Message) bool {
	for partition := range c.Removed {
		earliest := Position{partition, c.reached(partition, m.Sent) + 1}
		if c.trimmed(earliest) || c.replaced(m, earliest) {
			return true
		}
	}
	return false
}

// stableBound lowers the bound of a purge to where a Kafka transaction that may have been open could have stopped it.
func (c *checker) stableBound(p Purge) Position {
	for _, m := range c.Messages {
		if m.Transaction != "" && m.Sent < p.Told && (m.Outcome != Confirmed || m.Answered > p.Sent) {
			p.Before.Sequence = min(p.Before.Sequence, c.reached(p.Before.Partition, m.Sent)+1)
			break // later transactions begin later in the log
		}
	}
	return p.Before
}

// hidden returns how many sequences the log may lack: one for each missing message of a Kafka transaction.
func (c *checker) hidden() (n uint64) {
	for _, m := range c.Messages {
		if m.Transaction != "" && len(c.copies[m.ID()]) == 0 {
			n++
		}
	}
	return n
}
