package logevent

// Events of Kafka share groups.
var (
	KafkaRecallOverdue = define("kafka.recall_overdue", "A leader transfer has stopped waiting for a share consumer "+
		"that keeps renewing records with order per key. They are delivered again, possibly while it still runs them.")
)
