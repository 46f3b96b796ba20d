package logevent

// Events of the Kafka listener.
var (
	KafkaBadRequest    = define("kafka.bad_request", "A Kafka connection was closed because a request was malformed, too large, not served, or sent before login. The record says which.")
	KafkaConfigInert   = define("kafka.config_inert", "A Kafka client set topic configs that MortarMQ stores and reports but does not act on. In particular, nothing is compacted.")
	KafkaFewerReplicas = define("kafka.fewer_replicas", "A Kafka client asked for a min.insync.replicas above the majority of the nodes or, with `kafka_allow_fewer_replicas`, for a replication factor above their number. The request was accepted with the lower figures.")
	KafkaPortTaken     = define("kafka.port_taken", "listen_kafka is auto and another program has port 9092, so the broker runs without the Kafka listener.")
)
