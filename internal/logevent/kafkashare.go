package logevent

// Events of Kafka share groups.
var (
	KafkaRecallOverdue = define("kafka.recall_overdue", "A leader transfer or a stop no longer waits for a share "+
		"consumer's records with order per key. They are delivered again when their locks expire.")
)
