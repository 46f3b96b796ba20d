package coord

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// KafkaTxStats describes Kafka transactions. Each has a range in each of its partitions, which followers know too.
type KafkaTxStats struct {
	// OldestOpen is the age of the oldest transaction that holds a partition's consumers back, or 0.
	OldestOpen time.Duration
	// Ranges counts the open and aborted ranges in the memory of the shard that has the most. At MaxRanges it refuses
	// new ones to the topics that hold many. From feature level 4, aborted ranges move to disk long before that.
	Ranges, MaxRanges int

	// Only a leader has these: the number of transactional ids, and the outcomes since it began to lead. Aborted
	// includes TimedOut.
	IDs                          int
	Committed, Aborted, TimedOut uint64
}

// KafkaTxStats returns the statistics of Kafka transactions without pausing the loops. Any goroutine may call it.
func (c *Coordinator) KafkaTxStats() KafkaTxStats {
	return KafkaTxStats(c.loops.KafkaTransactions().Stats())
}

// KafkaTransactions runs f on the caller's goroutine, with exclusive access to the coordinator of Kafka transactions.
// Neither f nor the callbacks that it leaves may block, because delivery loops wait for them. The machine's writes are
// ordered with those of WriteKafkaRows. If the node has not begun to lead, or the feature level is too low, f is not
// run and the error wraps a protocol.ErrorCode.
func (c *Coordinator) KafkaTransactions(f func(*kafkatxn.Machine)) error {
	return c.loops.KafkaTransactions().Do(f)
}
