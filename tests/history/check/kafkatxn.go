package check

// Partial is the rule that a Kafka transaction is stored whole or not at all.
const Partial Rule = "partial"

// checkTransactions applies Partial, also where the producer did not learn the outcome.
func (c *checker) checkTransactions() {
	for _, removed := range c.Removed {
		if removed > 0 {
			return // retention cuts transactions too
		}
	}
	for _, m := range c.Messages {
		if m.Transaction != "" && (len(c.copies[m.ID()]) == 0) != (len(c.copies[m.Transaction]) == 0) {
			c.report(Partial, "only one of %s and %s is stored, which are of one transaction", m, m.Transaction)
		}
	}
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
