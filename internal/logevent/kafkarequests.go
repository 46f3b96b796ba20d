package logevent

// Events of connections to the Kafka listener.
var (
	KafkaRequestRefused = define("kafka.request_refused", "A Kafka client got an error because its request, or that "+
		"version of it, is not served, exceeds a limit or asks for an invalid delay. The record says which.")
	KafkaTLSFailed = define("kafka.tls_failed", "TLS failed on an established Kafka connection, which was closed. "+
		"If a Java client sent too many key updates, raise its `jdk.tls.keyLimits` or have it use TLS 1.2.")
)
