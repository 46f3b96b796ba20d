package bench

import "github.com/mortarmq/mortarmq/bench/internal/load"

const transactionsRow = "transactions-100"

// kafkaTransactions is the row in which one producer commits transactions of 100 messages of 1 KiB. Kafka flushes the
// topic, but not its transaction log.
func kafkaTransactions() *row {
	return &row{name: transactionsRow, job: load.Job{Kind: load.Transact, Size: kib, Count: 100}, trial: onNewTopic,
		systems: []string{franzSystem, releaseFranzSystem, kafkaFlushSystem}, others: []string{kafkaSystem}}
}
