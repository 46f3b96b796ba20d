package logevent

// KafkaRequestAbandoned is logged by the Kafka listener's watchdog.
var KafkaRequestAbandoned = define("kafka.request_abandoned",
	"A Kafka connection was closed because a request kept waiting on a node that does not lead. "+
		"Its outcome is unknown, and the client retries on the leader. Check this node's disk.")
