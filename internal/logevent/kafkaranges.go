package logevent

// KafkaTxTimedOut is logged by the engine, which also ends transactions while the Kafka listener is off.
var KafkaTxTimedOut = define("kafka.transaction_timed_out", "Kafka transactions were open for longer than their "+
	"producers' transaction.timeout.ms and are aborted. Consumers of their partitions had to wait until now.")
