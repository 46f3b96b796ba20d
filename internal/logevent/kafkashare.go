package logevent

// Events of Kafka share groups.
var (
	KafkaRecallOverdue = define("kafka.recall_overdue", "A leader transfer or a stop no longer waits for a share "+
		"consumer's records, in a queue with order per key or `max_in_flight`. "+
		"They are delivered again when their locks expire.")
)
