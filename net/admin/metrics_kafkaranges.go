package admin

import "github.com/mortarmq/mortarmq/engine/coord"

var (
	kafkaTxOldest = gauge("kafka_transactions_oldest_open_seconds",
		"Age of the oldest open Kafka transaction, which holds back consumers of its partitions; 0 if there is none.")
	kafkaTxRanges = gauge("kafka_transaction_ranges",
		"Partition ranges of open and aborted Kafka transactions in memory, in the shard that has the most.")
	kafkaTxMaxRanges = gauge("kafka_transaction_ranges_max",
		"The number of such ranges at which a shard refuses new ones to the topics that hold many.")
	kafkaTxIDs   = gauge("kafka_transactional_ids", "Transactional ids that the leader remembers; 0 on a follower.")
	kafkaTxEnded = counter("kafka_transactions_ended_total",
		"Kafka transactions that ended since this node began to lead: committed, aborted or timed_out.", "outcome")
)

func (e *emitter) kafkaTransactions(s *coord.KafkaTxStats) {
	e.emit(kafkaTxOldest, s.OldestOpen.Seconds())
	e.emit(kafkaTxRanges, float64(s.Ranges))
	e.emit(kafkaTxMaxRanges, float64(s.MaxRanges))
	e.emit(kafkaTxIDs, float64(s.IDs))
	e.emit(kafkaTxEnded, float64(s.Committed), "committed")
	e.emit(kafkaTxEnded, float64(s.Aborted-s.TimedOut), "aborted")
	e.emit(kafkaTxEnded, float64(s.TimedOut), "timed_out")
}
