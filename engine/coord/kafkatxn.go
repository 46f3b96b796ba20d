package coord

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// KafkaTxStats describes Kafka transactions. A transaction covers a range of sequences in each partition that it has
// written to. Followers track these ranges too.
type KafkaTxStats struct {
	// OldestOpen is the age of the oldest transaction that holds a partition's consumers back, or 0.
	OldestOpen time.Duration
	// Ranges counts the sequence ranges of open and aborted transactions in memory, in the shard that has the most. A
	// shard that reaches MaxRanges refuses new transactions in the topics that have many ranges. Aborted ranges
	// move to disk long before that limit is reached.
	Ranges, MaxRanges int

	// Only a leader sets the remaining fields. IDs is the number of transactional ids. The others count the outcomes of
	// transactions since the node became leader. Aborted includes TimedOut.
	IDs                          int
	Committed, Aborted, TimedOut uint64
}

// KafkaTxStats returns the statistics of Kafka transactions without pausing the loops. Any goroutine may call it.
func (c *Coordinator) KafkaTxStats() KafkaTxStats {
	return KafkaTxStats(c.loops.KafkaTransactions().Stats())
}

// KafkaTransactions runs f on the caller's goroutine, with exclusive access to the state machine of Kafka transactions.
// Neither f nor any callback that f registers may block, because delivery loops wait for them. The state machine's
// writes are ordered with those of WriteKafkaRows. If the node has not begun to lead, f is not run and the error
// wraps a protocol.ErrorCode.
func (c *Coordinator) KafkaTransactions(f func(*kafkatxn.Machine)) error {
	return c.loops.KafkaTransactions().WithMachine(f)
}
